import { updateTag } from "next/cache";
import { cached } from "../../../cached.js";

export const generateStaticParams = () => [{ id: "built" }];

async function update(form) {
  "use server";
  updateTag(form.get("tag"));
}

export default async function Page({ params }) {
  return <form action={update}><output>{await cached((await params).id)}</output></form>;
}
