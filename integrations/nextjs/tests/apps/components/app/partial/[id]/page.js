import { connection } from "next/server";
import { Suspense } from "react";
import { cached } from "../../../cached.js";

async function Value({ params }) {
  await connection();
  return <output>{await cached((await params).id)}</output>;
}

export default function Page({ params }) {
  return <Suspense><Value params={params} /></Suspense>;
}
