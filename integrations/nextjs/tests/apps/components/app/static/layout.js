import { cached } from "../../cached.js";

export default async function Layout({ children }) {
  return <main><h1>{await cached("layout")}</h1>{children}</main>;
}
