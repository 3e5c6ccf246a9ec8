import { stamp } from "../../../stamp.js";

export const dynamic = "force-static";
export const GET = () => new Response(`<output>${stamp()}</output>`);
