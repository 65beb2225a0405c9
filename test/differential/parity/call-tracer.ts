/**
 * Checks `trace_replayBlockTransactions` against geth's receipts and callTracer, for forks on which no node
 * with `trace_*` can be the reference.
 */
import { isDeepStrictEqual } from 'node:util'
import { quantity, type Send } from './compare.ts'

type Fields = Readonly<Record<string, string | undefined>>
type GethFrame = Fields & { readonly calls?: readonly GethFrame[] }

interface Replay {
  readonly trace: readonly (Fields & { readonly action: Fields; readonly result: Fields | null })[]
  readonly stateDiff: Readonly<Record<string, { readonly balance: { readonly '*'?: Fields } }>>
}

const PRECOMPILE = /^0x0{36}(000[1-9a-f]|001[01]|0100)$/

/** Returns the differences in one block, and the number of frames that were compared. */
export async function compareWithCallTracer(
  number: number,
  { geth, ours }: { readonly geth: Send; readonly ours: Send },
): Promise<{ readonly differences: readonly string[]; readonly frames: number }> {
  const at = quantity(number)
  const { miner = '', baseFeePerGas = 0 } = (await geth('eth_getBlockByNumber', [at, false])).result as Fields
  const receipts = (await geth('eth_getBlockReceipts', [at])).result as Fields[]
  const traced = await geth('debug_traceBlockByNumber', [at, { tracer: 'callTracer' }])
  const replays = (await ours('trace_replayBlockTransactions', [at, ['trace', 'stateDiff']]))
    .result as Replay[]
  const differences: string[] = []
  let frames = 0
  for (const [i, { status, gasUsed = 0, effectiveGasPrice = 0 }] of receipts.entries()) {
    const { trace, stateDiff } = replays[i] as Replay
    const expect = (what: string, actual: unknown, expected: unknown): void => {
      if (isDeepStrictEqual(actual, expected)) return
      const texts = [actual, expected].map((one) => JSON.stringify(one))
      differences.push(`block ${number}, transaction ${i}, ${what}: ${texts.join(' instead of ')}`)
    }
    const expected = flatten((traced.result as { result: GethFrame }[])[i]?.result as GethFrame)
    expect('frames', trace.length, expected.length)
    expect('success', trace[0]?.['error'] === undefined, status === '0x1')
    for (const [k, { type, action, result, error }] of trace.entries()) {
      if (type === 'suicide') continue
      const frame = expected[k] ?? {}
      frames++
      expect(
        `frame ${k}`,
        [action['from'], action['input'] ?? action['init'], error === undefined],
        [frame['from'], frame['input'], frame['error'] === undefined],
      )
      const gas = action['gas']
      const used = result?.['gasUsed']
      // Only geth's outermost frame includes the intrinsic gas.
      if (k === 0) expect('gas within the limit', Number(gas) <= Number(frame['gas']), true)
      else expect(`gas of frame ${k}`, [gas, used], [frame['gas'], used && frame['gasUsed']])
    }
    if (expected.some((frame) => frame['to'] === miner || frame['from'] === miner)) continue
    const { from = 0, to = 0 } = stateDiff[miner]?.balance['*'] ?? {}
    const tip = BigInt(gasUsed) * (BigInt(effectiveGasPrice) - BigInt(baseFeePerGas))
    expect('tip', String(BigInt(to) - BigInt(from)), String(tip))
  }
  return { differences, frames }
}

/** Lists the frames in order of entry, without inner calls to precompiles that carry no ether. */
function flatten(frame: GethFrame): GethFrame[] {
  const isHidden = ({ type, to = '', value = '0x0' }: GethFrame): boolean =>
    type !== 'SELFDESTRUCT' && PRECOMPILE.test(to) && value === '0x0'
  return [frame, ...(frame.calls ?? []).filter((call) => !isHidden(call)).flatMap(flatten)]
}
