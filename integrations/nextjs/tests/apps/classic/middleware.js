// Next.js bundles the cache handler into middleware, for the edge runtime.
export const config = { matcher: "/guarded" };

export const middleware = () => new Response("<output>middleware</output>");
