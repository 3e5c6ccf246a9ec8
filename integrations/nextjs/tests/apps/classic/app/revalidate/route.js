export { POST } from "../../../shared.js";
