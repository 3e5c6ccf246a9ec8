import { stamp } from "../../../stamp.js";

export default function Page() {
  return <output>{stamp()}</output>;
}
