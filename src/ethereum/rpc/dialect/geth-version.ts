/** The release of geth whose responses Drover reproduces. */

/** The version number of that release. `npm run test:latest` shows what a newer one would change. */
export const GETH_VERSION = '1.17.12'

/** Returns the result of `web3_clientVersion`. It names geth, because programs such as Ape choose their methods by that. */
export function clientVersionOf(release: string): string {
  return `drover/v${release} (Geth/v${GETH_VERSION})`
}
