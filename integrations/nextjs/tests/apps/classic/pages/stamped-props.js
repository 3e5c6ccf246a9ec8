import { stamp } from "../../stamp.js";

export const getStaticProps = () => ({ props: { value: stamp() } });

export default function Page({ value }) {
  return <output>{value}</output>;
}
