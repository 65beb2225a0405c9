/** Turns a mismatch of the self-check into the evidence of a finding, with its report for the operator. */
import { entryFor, mayBeUnbounded } from '#gateway/forward/prefer-node.ts'
import { ifShort } from '#cluster/link/findings/finding-set.ts'
import { nameOf } from '#ethereum/rpc/compare/calls.ts'
import { GETH_VERSION } from '#ethereum/rpc/dialect/geth-version.ts'
import { UNBOUNDED_CALLS } from '#ethereum/rpc/node-load/bounds.ts'
import type { Mismatch } from './check.ts'
import type { Observation } from './comparison.ts'
import { idOf } from './examples.ts'
import type { Difference } from './findings.ts'

const REQUEST_CHARACTERS_MAX = 1_000
const VALUE_CHARACTERS_MAX = 100

/**
 * Describes a difference that has recurred.
 *
 * @param subjects set if other samples of the example agree
 */
export function describeDifference(seen: Observation, subjects: readonly string[] | undefined): Difference {
  const { example, sample, mismatch, node, isDisputed, replicas } = seen
  const { call, path, client, gateway } = mismatch
  const entry = entryOf(mismatch)

  const report = {
    name: nameOf(call),
    request: shorten({ jsonrpc: '2.0', id: 1, ...call }, REQUEST_CHARACTERS_MAX),
    field: path.slice(0, REQUEST_CHARACTERS_MAX),
    node,
    nodeValue: shorten(client, VALUE_CHARACTERS_MAX),
    replicaValue: shorten(gateway, VALUE_CHARACTERS_MAX),
    replicas,
    remedy: remedyFor(seen, { entry, isNarrow: subjects !== undefined }),
  }
  return { example: idOf(example), sample: ifShort(sample), entry, subjects, isDisputed, report }
}

/** Returns the method or the tracer that a mismatch is about. */
function entryOf({ call, path }: Mismatch): string {
  // The trace of a block wraps the tracer's output. A raw block cannot be compared with other blocks cheaply, so
  // its trace says too little about the tracer.
  const isOutsideTracer = call.method.startsWith('debug_traceBlock') && !/^result\[\d+]\.result/.test(path)
  return isOutsideTracer || call.method === 'debug_traceBlock' ? call.method : entryFor(call)
}

function remedyFor(
  { mismatch, isDisputed, replicas }: Observation,
  { entry, isNarrow }: { readonly entry: string; readonly isNarrow: boolean },
): string {
  if (isDisputed)
    return `the nodes disagree about ${entry}, so replicas still serve it. Check the version and the data of that node`
  if (replicas.length > 0)
    return `gateways avoid ${replicas.join(' and ')} while other replicas can take over. Compare the release and the options with theirs; if they are equal, rebuild the store`

  const calls = isNarrow ? `${entry} for that recipient, transaction or block` : entry
  const unbounded = mayBeUnbounded(mismatch.call)
    ? ` A call that they cannot limit fails without --forward-methods ${UNBOUNDED_CALLS}.`
    : ''
  return `only the nodes now serve ${calls}.${unbounded} Upgrade the node if it is a geth older than ${GETH_VERSION}, and otherwise Drover. To accept the difference, set --skip-self-check ${entry}`
}

function shorten(value: unknown, charactersMax: number): string {
  const text = JSON.stringify(value) ?? 'absent'
  return text.length > charactersMax ? `${text.slice(0, charactersMax)}…` : text
}
