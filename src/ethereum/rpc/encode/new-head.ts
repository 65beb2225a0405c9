/** Encodes the result of a `newHeads` notification. */

/** Header fields in geth's order, which is that of the header's RLP. */
const FIELDS = [
  'parentHash', 'sha3Uncles', 'miner', 'stateRoot', 'transactionsRoot', 'receiptsRoot', 'logsBloom', 'difficulty', 'number', 'gasLimit',
  'gasUsed', 'timestamp', 'extraData', 'mixHash', 'nonce', 'baseFeePerGas', 'withdrawalsRoot', 'blobGasUsed', 'excessBlobGas',
  'parentBeaconBlockRoot', 'requestsHash', 'blockAccessListHash', 'slotNumber', 'hash',
] // biome-ignore format: one table

/**
 * Formats a header for `newHeads`. For a header of one of Ethereum's forks, geth adds null for the fields of later
 * forks. Nothing is added to any other header, whose chain may never have those fields.
 *
 * @param json the result of `eth_getHeaderByHash`
 */
export function newHeadJson(json: Readonly<Record<string, unknown>>): string {
  const { size: _size, totalDifficulty: _total, ...header } = json

  // A header of an Ethereum fork has exactly a prefix of `FIELDS`, and the hash.
  const count = Object.keys(header).length
  const isEthereum = [...FIELDS.slice(0, count - 1), 'hash'].every((name) => Object.hasOwn(header, name))
  if (!isEthereum || count > FIELDS.length) return JSON.stringify(header)

  return JSON.stringify({ ...Object.fromEntries(FIELDS.map((name) => [name, null])), ...header })
}
