/**
 * Checker for subscriptions to state changes. A subscriber that writes each event's values over its copy must have the
 * state of the block that the event names (P1), get an event for every block (P5), and get none before its block is
 * served (P3). It resumes from its cursor at whichever gateway runs, and sometimes stays away for a while.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Gateway } from '#gateway/gateway.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { Cursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import type { StateChange } from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { SUSPECT_CHANGES } from '#ethereum/rpc/subscriptions/state-changes/stream.ts'
import { StateMirror } from '#ethereum/rpc/subscriptions/testing/state-mirror.ts'
import type { Checker, CheckerDeps } from '#sim/checker/checker.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { describe } from '#sim/client/consensus.ts'
import { isOnChain } from '#sim/expected/decisions.ts'
import { storesBlock } from './subscriber.ts'

/** The subscriber disconnects after this many events, and returns after this many samples. */
const EVENTS_PER_CONNECTION = 23
const AWAY_SAMPLES = 3

export function createStateSubscriptionChecker(
  { world, consensus, cluster }: CheckerDeps,
  filter: StateFilter,
): Checker {
  const id = `state changes of ${JSON.stringify(filter)}`
  /** The consumer's copy and its place. Undefined before the first event. */
  let mirror: { readonly copy: StateMirror; readonly block: BuiltBlock; readonly cursor: Cursor } | undefined
  let current: Gateway | undefined
  let connections = 0
  let events = 0
  let awaySamples = 0
  const headOf = (gateway: Gateway | undefined) => consensus.block(gateway?.status().head?.hash ?? '')

  const receive = (gateway: Gateway, change: StateChange, cursor: Cursor): void => {
    const block = consensus.block(change.hash as BlockHash)
    if (block === undefined) return world.violate('P1', 'a state change names a block that was never built')
    const served = headOf(gateway)
    if (served !== undefined && block !== served && isOnChain(block, served) && !change.reorg)
      world.violate('P3', `the state changes of ${describe(block)} arrived before it was served`)
    if (mirror !== undefined) {
      const follows = change.reorg
        ? mirror.block !== block && isOnChain(mirror.block, block)
        : block.parent === mirror.block
      if (!follows)
        world.violate('P5', `the state changes of ${describe(block)} followed ${describe(mirror.block)}`)
    }
    mirror = { copy: mirror?.copy ?? new StateMirror(filter), block, cursor }
    const wrong = mirror.copy.apply(change, block.state)
    if (wrong !== undefined)
      world.violate(
        'P1',
        `after the event of ${describe(block)}, a subscriber has the wrong value of ${wrong}`,
      )
    if (++events % EVENTS_PER_CONNECTION > 0) return
    gateway.sockets.events.stateChanges.close(id)
    ;[current, awaySamples] = [undefined, AWAY_SAMPLES]
  }
  const onError = ({ code, message, data }: RpcError): void => {
    current = undefined
    if (code === CODE.limit) return
    if (cluster.dishonesty && message === SUSPECT_CHANGES.message) return void (mirror = undefined)
    // Only a cursor may fail, and only if the replicas have pruned or lost what follows it.
    const { oldestBlock } = (data ?? {}) as { readonly oldestBlock?: string }
    const block = mirror?.block as BuiltBlock
    // To leave a removed branch, a subscriber needs the changes of all its blocks.
    let join = block
    while (!isOnChain(consensus.canonical().head, join)) join = join.parent as BuiltBlock
    // A power cut of all machines can take every copy of a block that a reorg has just removed.
    const isLost =
      join !== block && cluster.losesPower && !cluster.replicas.some((replica) => storesBlock(replica, block))
    if (oldestBlock === undefined || !(Number(oldestBlock) > join.number + 1 || isLost))
      world.violate('P5', `the state changes after ${describe(block)} failed: ${message}`)
    mirror = undefined
  }
  const missing = (): string | undefined => {
    // The stream ends once masters differ.
    const head = cluster.dishonesty ? undefined : headOf(current ?? cluster.runningGateway(0))
    return head && mirror?.block !== head
      ? `a subscriber never got the state changes of ${describe(head)}`
      : undefined
  }
  return {
    onSample() {
      const running = cluster.gateways.flatMap((_, i) => cluster.runningGateway(i) ?? [])
      if (running.includes(current as Gateway) || awaySamples-- > 0) return
      const gateway = (current = running[connections++ % running.length])
      if (gateway === undefined) return
      const connection = connections
      const whileCurrent =
        <Args extends unknown[]>(run: (...args: Args) => void) =>
        (...args: Args): undefined =>
          void (connection === connections && current === gateway && run(...args))
      const consumer = {
        notify: whileCurrent((bytes: Uint8Array, at: Cursor) =>
          receive(gateway, JSON.parse(fromUtf8(bytes)), at),
        ),
        onError: whileCurrent(onError),
        onLost: whileCurrent(() => (current = undefined)),
      }
      const { stateChanges } = gateway.sockets.events
      const onOpened = (error: RpcError | undefined) => error && consumer.onError(error)
      if (mirror === undefined) onOpened(stateChanges.open(id, filter, consumer))
      else void stateChanges.resume(id, filter, consumer, mirror.cursor).then(onOpened)
    },
    pendingWork: missing,
    onEnd() {
      const violation = missing()
      if (violation !== undefined) world.violate('P5', violation)
    },
  }
}
