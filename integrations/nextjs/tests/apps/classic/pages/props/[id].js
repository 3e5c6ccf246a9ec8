export const getStaticPaths = () => ({ paths: [], fallback: "blocking" });

export async function getStaticProps({ params: { id } }) {
  const value = await (await fetch(`${process.env.ORIGIN}/${id}`)).text();
  return { props: { value }, revalidate: id === "timed" ? 1 : false };
}

export default function Page({ value }) {
  return <output>{value}</output>;
}
