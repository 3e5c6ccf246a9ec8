export { Layout as default } from "../../shared.js";
