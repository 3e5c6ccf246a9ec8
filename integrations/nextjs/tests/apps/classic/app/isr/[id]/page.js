import { fetched } from "../../../../shared.js";

export const generateStaticParams = () => [{ id: "built" }];

export default async function Page({ params }) {
  return <output>{await fetched((await params).id)}</output>;
}
