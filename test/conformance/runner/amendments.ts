/**
 * Amendments to recorded responses. The outside suites were recorded from older releases of geth, and the release
 * that Drover follows answers a few of their requests differently. Each entry changes only what geth has changed,
 * and running a suite against geth itself checks that (docs/internals/conformance.md).
 */
import { readFileSync } from 'node:fs'

/** Rewrites the JSON text of a response. */
type Amendment = (response: string) => string

const failsWith =
  (code: number, message: string): Amendment =>
  (response) =>
    JSON.stringify({
      jsonrpc: '2.0',
      id: (JSON.parse(response) as { id: unknown }).id,
      error: { code, message },
    })

/**
 * Names and responses of geth 1.17.12 for the simulations with validation that it caps at the gas of one transaction
 * (EIP-7825). That changes their hashes and errors.
 */
const RECORDED_AGAIN = readFileSync(new URL('../testdata/amended.tsv', import.meta.url), 'utf8')
  .trim()
  .split('\n')
  .map((line) => line.split('\t') as [string, string])

/** By the path of a file in execution-apis, or by the name of a scenario in geth-streams and a request's id. */
const AMENDMENTS: Readonly<Record<string, Amendment>> = {
  ...Object.fromEntries(RECORDED_AGAIN.map(([name, response]) => [name, () => response])),
  // Both `state` and `stateDiff` used to be a server error.
  'simulate-overrides 2': (response) => response.replace('-32000', '-32602'),
  // An opcode used to have one name in all forks.
  'trace-struct-logs 14': (response) => response.replace('DIFFICULTY', 'PREVRANDAO'),
  // Before Go 1.27, an error named a field as its struct does, and not as the request does.
  'trace-struct-logs 10': (response) => response.replace('TraceConfig.Timeout', '.timeout'),
  'trace-tracer-config 16': (response) => response.replace('TraceConfig.Tracer', '.tracer'),
  // The nonce used to wrap around to 0.
  'eth_simulateV1/ethSimulate-overflow-nonce.io': failsWith(
    -32_603,
    'nonce has max value: address 0xC000000000000000000000000000000000000000, nonce: 18446744073709551615',
  ),
  // The reverted transfers of six earlier calls used to take log indexes.
  'eth_simulateV1/ethSimulate-use-as-many-features-as-possible.io': (response) =>
    response.replaceAll('"logIndex":"0x6"', '"logIndex":"0x0"'),
  // Unknown keys used to be ignored.
  'simulate-overrides 4': failsWith(
    -32_602,
    'invalid argument 0: unknown field "nonsense" in block override',
  ),
  // A step used to have an error only if it failed before it started to execute.
  'trace-struct-logs 15': (response) =>
    response.replace('"depth":1,"stack":[]', '"depth":1,"error":"invalid opcode: INVALID","stack":[]'),
}

/** Returns the JSON text of a recorded response as the current geth gives it. @param name a key of `AMENDMENTS` */
export function amended(name: string, response: string): string {
  return AMENDMENTS[name]?.(response) ?? response
}
