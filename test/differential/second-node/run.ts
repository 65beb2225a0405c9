/**
 * The differential test's second-node mode. A cluster with the good node alone gives the reference responses. Another
 * has both nodes, and gets the same requests in each state of the second node, with the good one up and down.
 *
 * - With the good node up, every response equals the reference.
 * - With it down, a response equals the reference or is -32005. It must not be -32005 if the replica has the answer, or if
 *   the second node has it and can tell that it does.
 *
 * A reference that says that data is pruned may also become the archive's result, since a node that is behind has older state.
 */
import { isDeepStrictEqual } from 'node:util'
import { classifyError, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { scaled } from '#test/support/wait.ts'
import {
  type Bed,
  BUSY,
  HEAD,
  moveSecond,
  restartGood,
  type Senders,
  type State,
  STATES,
  untilNode,
} from './bed.ts'
import { ask, type Case, type Reply, runFilters, runSends } from './cases.ts'

const CONCURRENCY = 8
/** Far more than any call takes, and far less than the request timeout. The simulated tests assert the one second. */
const STALLED_MS = scaled(15_000)
const SHOWN_CHARACTERS = 220
/** The sends that any node can judge once the served head has, and those that one near the head can. */
const ALWAYS_JUDGED = ['a used nonce', 'a used nonce, synchronously', 'no transaction', 'a private one']
const JUDGED_NEAR_HEAD = [
  'a payment',
  'the same again',
  'another with its nonce',
  'the next nonce',
  'too little gas',
]

export type Replies = Map<Case | string, Reply>

/** Asks a gateway for each case, a few at a time. A call that stalls gets a response that says so. */
export async function askAll(url: string, cases: readonly Case[]): Promise<Replies> {
  const replies: Replies = new Map()
  const queue: Iterable<Case> = cases.values()
  const work = async (): Promise<void> => {
    for (const one of queue) {
      const startMs = performance.now()
      const reply = await ask(url, one.method, one.params)
      replies.set(one, performance.now() - startMs > STALLED_MS ? { result: { stalled: reply } } : reply)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work))
  return replies
}

/**
 * Puts the second node into a state, and compares the responses with the good node up and then down.
 *
 * @param cluster its first master is the second node's
 * @returns a line for each difference
 */
export async function compareState(
  bed: Bed,
  cluster: Cluster,
  { state, cases, reference }: { state: State; cases: readonly Case[]; reference: Replies },
): Promise<string[]> {
  const { url } = cluster.gateway
  await moveSecond(bed, state)
  await untilNode(url, 0, STATES[state])
  const differences: string[] = []
  for (const isUp of [true, false]) {
    if (!isUp) await bed.good.stop()
    await untilNode(url, 1, isUp ? HEAD : 'down')
    for (const [one, reply] of await askEverything(bed, cluster, cases)) {
      const expected = reference.get(one) as Reply
      if (isSame(reply, expected) || (await isOlderState(bed, one, { reply, expected }))) continue
      if (await isRefusedOlderState(bed, one, { reply, expected })) continue
      // The second node's pool has the sibling's transaction, or will once the node leaves that block.
      if (typeof one !== 'string' && one.age === 'sibling' && hasTrait(one.method, 'readsPool')) continue
      const isRetryable = !isUp && reply.error?.code === CODE.limit
      if (isRetryable && !(await canBeAnswered(bed, cluster, { state, one, expected }))) continue
      differences.push(`${state}, good node ${isUp ? 'up' : 'down'}: ${describe(one, { expected, reply })}`)
    }
  }
  await restartGood(bed)
  return differences
}

/** Adds the filters and the sends. */
export async function askEverything(
  bed: Bed,
  { gateway: { url } }: Cluster,
  cases: readonly Case[],
): Promise<Replies> {
  const replies = await askAll(url, cases)
  return new Map([
    ...replies,
    ...(await runFilters(url)),
    ...(await runSends(url, bed.senders.pop() as Senders)),
  ])
}

/** A cursor contains a position on the feed, which differs between clusters. */
export function isSame(...replies: readonly [Reply, Reply]): boolean {
  const [a, b] = replies.map((reply) =>
    JSON.parse(JSON.stringify(reply).replace(/"cursor":"\d+-\d+/g, '"cursor":"')),
  )
  return isDeepStrictEqual(a, b)
}

async function isOlderState(
  bed: Bed,
  one: Case | string,
  { reply, expected }: Record<'reply' | 'expected', Reply>,
) {
  if (typeof one === 'string' || reply.error !== undefined || expected.error === undefined) return false
  const isPruned =
    isMissingData(classifyError(expected.error)) ||
    /state history|cannot limit|^state is not available/.test(expected.error.message)
  // geth lacks these methods.
  return (
    isPruned &&
    (/^trace_|callMany|AccountInfo/.test(one.method) ||
      isSame(reply, await ask(bed.archive.http, one.method, one.params)))
  )
}

/** If only the second node has the state, and may not run the call, the reason is that refusal and not the pruning. */
async function isRefusedOlderState(
  { second }: Bed,
  one: Case | string,
  { reply, expected }: Record<'reply' | 'expected', Reply>,
): Promise<boolean> {
  if (typeof one === 'string' || !(one.age in BUSY) || expected.error === undefined) return false
  if (!isMissingData(classifyError(expected.error)) || !reply.error?.message.includes('cannot limit'))
    return false

  const block = `0x${BUSY[one.age as keyof typeof BUSY].toString(16)}`
  const { error } = await ask(second.http, 'eth_getBalance', [`0x${'00'.repeat(20)}`, block])
  return error === undefined
}

/** Asks the replica and the second node themselves. */
async function canBeAnswered(
  { second }: Bed,
  { replicas }: Cluster,
  { state, one, expected }: { state: State; one: Case | string; expected: Reply },
): Promise<boolean> {
  const isNear = STATES[state] >= HEAD - 2
  if (typeof one === 'string') {
    const name = one.replace('send ', '')
    if (name === one) return isNear
    return (
      state === 'short of history' ||
      ALWAYS_JUDGED.includes(name) ||
      (isNear && JUDGED_NEAR_HEAD.includes(name))
    )
  }
  const { method, params, age } = one
  const isFound = expected.error === undefined && ![null, '0x'].includes(expected.result as string)
  if (isFound && isSame(await ask(replicas[0]?.url ?? '', method, params), expected)) return true
  // A node without the head can be shown to be on the served chain only up to a block that both have, or have finalized.
  const hasBlock = age in BUSY && age !== 'head' && BUSY[age as keyof typeof BUSY] < STATES[state]
  const isProvable = state === 'short of history' || (hasBlock && !needOf(one).isOpen)
  return isFound && isProvable && isSame(await ask(second.http, method, params), expected)
}

export function describe(one: Case | string, replies: Readonly<Record<string, Reply | undefined>>): string {
  const shown = (value: unknown): string => JSON.stringify(value ?? null).slice(0, SHOWN_CHARACTERS)
  const lines = Object.entries(replies).map(([name, reply]) => `\n  ${name}: ${shown(reply)}`)
  return (typeof one === 'string' ? one : `${one.method} ${shown(one.params)} (${one.age})`) + lines.join('')
}
