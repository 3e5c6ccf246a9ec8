import { fetched } from "../../../../shared.js";

export { POST } from "../../../../shared.js";
export const runtime = "edge";

export async function GET(_, { params }) {
  return new Response(`<output>${await fetched((await params).id)}</output>`);
}
