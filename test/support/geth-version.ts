/** The release of geth that tests run beside, and whose responses Drover reproduces. */
import { spawnSync } from 'node:child_process'

export { GETH_VERSION } from '#ethereum/rpc/dialect/geth-version.ts'
/** The release that one test replaces under a running cluster. Its configs have no `eip170Block` yet. */
export const OLD_GETH_VERSION = '1.17.8'
export const GETH_MODULE = 'github.com/ethereum/go-ethereum'
export const GETH_PACKAGE = `${GETH_MODULE}/cmd/geth`

/** Returns the release of a geth binary, such as `1.17.11`, or undefined if it does not run. */
export function gethVersionOf(program: string): string | undefined {
  const { stdout } = spawnSync(program, ['version'], { encoding: 'utf8' })
  return /^Version: ([\d.]+)/m.exec(stdout)?.[1]
}
