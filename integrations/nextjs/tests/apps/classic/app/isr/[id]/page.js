import { fetched } from "../../../../shared.js";

export const generateStaticParams = () => ["built", "early", "foreign"].map((id) => ({ id }));

export default async function Page({ params }) {
  return <output>{await fetched((await params).id)}</output>;
}
