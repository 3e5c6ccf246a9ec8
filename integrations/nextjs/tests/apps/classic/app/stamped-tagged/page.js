import { fetched } from "../../../shared.js";
import { stamp } from "../../../stamp.js";

export default async function Page() {
  return <p>{await fetched("stamped")}<output>{stamp()}</output></p>;
}
