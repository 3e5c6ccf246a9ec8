/** Only the build has this variable. */
export function stamp() {
  if (!process.env.STAMP) throw new Error("STAMP is not set");
  return process.env.STAMP;
}
