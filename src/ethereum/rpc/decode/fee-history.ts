/** Decodes the parameters of eth_feeHistory. */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { goKind, invalidArgument } from './geth-hex.ts'
import { inside, listOf, rootOf, typeMismatch } from './go-struct.ts'
import { numberSelector, readParams, required } from './params.ts'

const PERCENTILES_MAX = 100
/** geth's result for a range without blocks. */
export const EMPTY_FEE_HISTORY = { oldestBlock: '0x0', gasUsedRatio: null }

/**
 * Returns the number of blocks, the newest block and the reward percentiles.
 *
 * @throws RpcFailure
 */
export function feeHistoryParams(params: unknown) {
  const decoded = readParams(params, required(blockCount), required(numberSelector), required(floats))
  const [blocks, , percentiles] = decoded
  if (blocks > 0) checkPercentiles(percentiles)
  return decoded
}

/**
 * Parses Go's math.HexOrDecimal64: a 64-bit number, or a hex or decimal string.
 */
function blockCount(value: unknown, index: number): number {
  // Use the JSON text as written, including escapes.
  const written = JSON.stringify(value)
  const text = typeof value === 'string' ? written.slice(1, -1) : written
  if (text === '') return 0

  const number = /^(0[xX][0-9a-fA-F]+|\d+)$/.test(text) ? bigintOf(text) : undefined
  if (number === undefined || number > UINT64_MAX)
    throw invalidArgument(index, `invalid hex or decimal integer ${JSON.stringify(text)}`)
  return Number(number)
}
const UINT64_MAX = 2n ** 64n - 1n

/**
 * Parses a hex or decimal integer. Returns undefined if it has more than 20 characters without its leading
 * zeros, because no 64-bit number does.
 */
function bigintOf(text: string): bigint | undefined {
  const short = text.replace(/^(0[xX])?0*(?=.)/, (prefix) => (/x/i.test(prefix) ? '0x' : ''))
  return short.length > 20 ? undefined : BigInt(short)
}

/** Decodes a list of numbers. As in Go, null becomes 0. */
function floats(value: unknown, index: number): readonly number[] {
  const at = rootOf(index)
  return listOf(value, at, '[]float64').map((one, i) => {
    if (one === null) return 0
    if (typeof one !== 'number') throw typeMismatch(goKind(one), inside(at, i), 'float64')
    if (!Number.isFinite(one)) throw typeMismatch(`number ${one}`, inside(at, i), 'float64')
    return one
  })
}

function checkPercentiles(percentiles: readonly number[]): void {
  if (percentiles.length > PERCENTILES_MAX)
    throw failed('server', `invalid reward percentile: over the query limit ${PERCENTILES_MAX}`)

  for (const [i, one] of percentiles.entries()) {
    if (one < 0 || one > 100) throw failed('server', `invalid reward percentile: ${fixed(one)}`)
    const before = percentiles[i - 1]
    if (before !== undefined && one <= before)
      throw failed('server', `invalid reward percentile: #${i - 1}:${fixed(before)} >= #${i}:${fixed(one)}`)
  }
}

/** Formats like Go's %f, which never uses an exponent. */
function fixed(number: number): string {
  return Math.abs(number) < 1e21 ? number.toFixed(6) : `${BigInt(number)}.000000`
}
