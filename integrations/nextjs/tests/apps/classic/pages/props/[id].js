export const getStaticPaths = () => ({ paths: ["/props/replaced", "/props/aged"], fallback: "blocking" });

export async function getStaticProps({ params: { id } }) {
  const value = await (await fetch(`${process.env.ORIGIN}/${id}`)).text();
  return { props: { value }, revalidate: ["timed", "aged"].includes(id) ? 1 : false };
}

export default function Page({ value }) {
  return <output>{value}</output>;
}
