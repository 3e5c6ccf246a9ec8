import { unstable_cache } from "next/cache";
import { load } from "../../../../shared.js";

const menu = unstable_cache(() => load("menu"), ["menu"]);

export const generateStaticParams = () => Array.from({ length: 40 }, (_, id) => ({ id: String(id) }));

export default async function Page() {
  return <output>{await menu()}</output>;
}
