/** Encodes the result of a `newHeads` notification. */

/** Header fields in geth's order, which is that of the header's RLP. */
const FIELDS = [
  'parentHash', 'sha3Uncles', 'miner', 'stateRoot', 'transactionsRoot', 'receiptsRoot', 'logsBloom', 'difficulty', 'number', 'gasLimit',
  'gasUsed', 'timestamp', 'extraData', 'mixHash', 'nonce', 'baseFeePerGas', 'withdrawalsRoot', 'blobGasUsed', 'excessBlobGas',
  'parentBeaconBlockRoot', 'requestsHash', 'blockAccessListHash', 'slotNumber', 'hash',
] // biome-ignore format: one table

/**
 * Formats a header for `newHeads`. Unlike a block, the result has every header field that geth defines, with
 * null for those of later forks. Fields that this release does not know follow them.
 *
 * @param header the result of `eth_getHeaderByHash`
 */
export function newHeadJson(header: Readonly<Record<string, unknown>>): string {
  const known = Object.fromEntries(FIELDS.map((name) => [name, null]))
  return JSON.stringify({ ...known, ...header, size: undefined, totalDifficulty: undefined })
}
