// What both applications use. Their data comes from the test's own HTTP server.
import { revalidatePath, revalidateTag } from "next/cache";

export const load = async (id, options) => (await fetch(`${process.env.ORIGIN}/${id}`, options)).text();
export const fetched = (id) => load(id, { cache: "force-cache", next: { tags: [id] } });

export function Layout({ children }) {
  return <html><body>{children}</body></html>;
}

export async function POST(request) {
  const { tag, profile, path, type } = await request.json();
  if (tag) revalidateTag(tag, profile ?? { expire: 0 });
  else revalidatePath(path, type);
  return new Response();
}
