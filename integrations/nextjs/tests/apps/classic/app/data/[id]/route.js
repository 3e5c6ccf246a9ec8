import { unstable_cache } from "next/cache";
import { load } from "../../../../shared.js";

export async function GET(_, { params }) {
  const { id } = await params;
  return new Response(`<output>${await unstable_cache(load, [], { tags: [id] })(id)}</output>`);
}
