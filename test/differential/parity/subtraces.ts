/**
 * The one deviation from reth 2.5 in the traces of transactions: the place of a vmTrace's subtraces.
 *
 * Drover puts each subtrace under the instruction that started it. revm-inspectors queues the finished frames,
 * and gives each call instruction the oldest one, which is another call's once calls nest or a precompile is
 * called. It also drops the whole vmTrace if an inner frame starts with STOP. So that everything else can
 * still be compared, this file moves Drover's subtraces in the same way.
 */
import type { Adjust } from './compare.ts'

interface VmTrace {
  code: string
  readonly ops: readonly { readonly op: string; readonly sub: VmTrace | null }[]
}
interface Replayed {
  readonly vmTrace?: VmTrace | null
}

const CALLS = /^(CALL|CALLCODE|DELEGATECALL|STATICCALL|CREATE2?)$/

export const withMovedSubtraces: Adjust = (
  _,
  theirs: Replayed | Replayed[] | null,
  ours: Replayed | Replayed[] | null,
) => {
  const moved = (own: Replayed | null, other: Replayed | null | undefined): Replayed | null =>
    own?.vmTrace ? { ...own, vmTrace: misplace(own.vmTrace, other?.vmTrace?.ops.length === 0) } : own
  return [
    theirs,
    Array.isArray(ours)
      ? ours.map((one, i) => moved(one, (theirs as Replayed[])[i]))
      : moved(ours, theirs as Replayed),
  ]
}

function misplace(root: VmTrace, isDropped: boolean): VmTrace {
  const frames = breadthFirst(root)
  if (isDropped && frames.some(({ ops }) => ops[0]?.op === 'STOP')) return { code: root.code, ops: [] }
  const finished: VmTrace[] = []
  const visit = ({ ops }: VmTrace): VmTrace => {
    for (const { sub } of ops) if (sub !== null) finished.push(visit(sub))
    return {
      code: '',
      ops: ops.map((op) => ({ ...op, sub: CALLS.test(op.op) ? (finished.shift() ?? null) : null })),
    }
  }
  const moved = visit(root)
  for (const [i, frame] of breadthFirst(moved).entries()) frame.code = frames[i]?.code ?? ''
  return moved
}

function breadthFirst(root: VmTrace): VmTrace[] {
  const frames = [root]
  for (const { ops } of frames) frames.push(...ops.flatMap(({ sub }) => sub ?? []))
  return frames
}
