/** Estimates the disk space of imported history from the gas of a few of its blocks, at mainnet's bytes per gas. */
import { jsonBigint, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import { ask } from './node-state.ts'

const SAMPLES = 24
/** The bytes of an empty block, and those that each unit of gas adds. */
const BYTES = { history: { empty: 250, perGas: 0.003 }, blocks: { empty: 1_500, perGas: 0.009 } }

/** The space that the state history of some blocks takes, and that of the blocks themselves. */
export type ImportBytes = Readonly<Record<keyof typeof BYTES, number>>

/**
 * Estimates the import of the blocks after `from`, up to `to`.
 *
 * @throws Fault backfill/*, chain/malformed
 */
export async function estimateImport(call: CallClient, from: number, to: number): Promise<ImportBytes> {
  const blocks = to - from
  const count = Math.min(SAMPLES, blocks)

  let gas = 0
  for (let i = 0; i < count; i++) {
    const number = from + Math.ceil(((i + 0.5) * blocks) / count)
    const block = jsonObject(await ask(call, 'eth_getBlockByNumber', quantityText(number), false), 'a block')
    gas += (Number(jsonBigint(block['gasUsed'], 'gasUsed')) * blocks) / count
  }

  const bytesOf = ({ empty, perGas }: (typeof BYTES)['blocks']): number =>
    Math.ceil(empty * blocks + perGas * gas)
  return { history: bytesOf(BYTES.history), blocks: bytesOf(BYTES.blocks) }
}
