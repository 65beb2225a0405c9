/**
 * Stub replica for gateway tests: a real link server, with a feed position and a request handler that the
 * test sets.
 */
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Logger, silent } from '#base/io/logger.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import type { ReplicaStatus } from '#cluster/link/codec/link.ts'
import { createStateResponder } from '#cluster/link/codec/state-sync.ts'
import { type LinkServer, startLinkServer } from '#cluster/link/server.ts'
import type { LinkServerDeps } from '#cluster/link/server-deps.ts'

/** The cluster secret of all stubs. They need one because their addresses are not local. */
export const SECRET = 'sesame'

/** Returns a block whose hash encodes its number and its branch. */
export function block(number: number, branch = 0): BlockRef {
  return { number, hash: `0x${(number * 16 + branch).toString(16).padStart(64, '0')}` as BlockHash }
}

/**
 * Returns the head at a feed position on a chain without reorgs, where the block number is 100 + position.
 */
export function headAt(position: number, head = block(100 + position)): HeadContext {
  return { position, head, safe: block(90), finalized: block(80) }
}

export interface StubReplica {
  readonly port: LinkServer
  /** The requests that it has received, in order, each with its head. */
  readonly received: { readonly body: string; readonly head: HeadContext }[]
  /** The reasons of the accusations that it has received. */
  readonly accusations: string[]
  /** Applies the feed up to and including this head. */
  apply(head: HeadContext): void
  /** Blocks its thread, which sends no status meanwhile. */
  block(ms: number): Promise<void>
  /** Its JSON-RPC limits and other settings, as a status reports them. */
  settings?: string
  /** The blocks that each new head removes and adds, which are sent before the next status. */
  readonly moves: HeadMove[]
  phase: 'ready' | 'catchingUp'
  hasPartialState?: boolean
  conditions?: readonly ConditionCode[]
  syncProgress?: ReplicaStatus['syncProgress']
  respond: NonNullable<LinkServerDeps['handle']>
}

/** Responds to each call with the number of the head that it was bound to. */
export function echoHead(body: Uint8Array, head: HeadContext): RpcResponse {
  const parsed = JSON.parse(fromUtf8(body)) as { id: unknown } | { id: unknown }[]
  const calls = Array.isArray(parsed) ? parsed : [parsed]
  return {
    batch: Array.isArray(parsed),
    items: calls.map(({ id }) => ({
      kind: 'responded',
      json: JSON.stringify({ jsonrpc: '2.0', id, result: head.head.number }),
    })),
    block: head.head,
    verifiedNumber: head.head.number - 1,
  }
}

export async function startStubReplica(
  options: {
    readonly address: string
    readonly name?: string
    readonly at: HeadContext
    readonly feedEnd?: number
    readonly chainId?: number
    readonly generation?: number
    readonly feed?: string
    readonly holds?: 'state' | 'index'
    readonly keepsTrie?: boolean
    readonly isOnDemand?: boolean
    readonly historyFrom?: number
    readonly chainFrom?: number
    readonly streams?: number
    readonly log?: Logger
    readonly forward?: LinkServerDeps['forward']
    readonly pending?: LinkServerDeps['pending']
  },
  deps: { readonly transport: Transport; readonly clock: Clock },
): Promise<StubReplica> {
  let now = options.at
  const listeners = new Set<() => void>()

  // Simulate a blocked thread by postponing the link server's timers.
  let blockedUntilMs = 0
  const clock: Clock = {
    ...deps.clock,
    after(delayMs, callback) {
      const fire = (): void => {
        const leftMs = blockedUntilMs - clock.nowMs()
        if (leftMs > 0) timer = deps.clock.after(leftMs, fire)
        else callback()
      }
      let timer = deps.clock.after(delayMs, fire)
      return { cancel: () => timer.cancel() }
    },
  }

  const replica: Omit<StubReplica, 'port'> = {
    received: [],
    accusations: [],
    moves: [],
    phase: 'ready',
    hasPartialState: options.isOnDemand === true,
    respond: async (body, { head }) => echoHead(body, head),
    block(ms) {
      blockedUntilMs = clock.nowMs() + ms
      return clock.sleep(ms)
    },
    apply(head) {
      now = head
      for (const changed of listeners) changed()
    },
  }

  const port = await startLinkServer(
    {
      address: options.address,
      secret: SECRET,
      member: {
        cluster: 'test',
        chainId: options.chainId ?? 1337,
        genesisHash: block(0).hash,
        generation: options.generation ?? 1,
        feed: options.feed,
        role: 'replica',
        name: options.name ?? `replica at ${options.address}`,
        holds: options.holds,
        keepsTrie: options.keepsTrie,
        isOnDemand: options.isOnDemand,
        streams: options.streams ?? 1,
      },
    },
    {
      ...deps,
      clock,
      random: createPrng(options.address),
      log: options.log ?? silent,
      handle(lent, context) {
        const body = lent.slice() // copy it, because a test may respond later
        replica.received.push({ body: fromUtf8(body), head: context.head })
        return replica.respond(body, context)
      },
      status: () => ({
        kind: 'status',
        phase: replica.phase,
        applied: now.position + 1,
        head: now,
        announcedNumber: now.head.number,
        verifiedNumber: now.head.number,
        historyFrom: options.historyFrom ?? 0,
        chainFrom: options.chainFrom ?? 0,
        passed: [],
        hasPartialState: replica.hasPartialState === true,
        conditions: replica.conditions,
        syncProgress: replica.syncProgress,
        settings: replica.settings,
      }),
      onChange(changed) {
        listeners.add(changed)
        return () => listeners.delete(changed)
      },
      moves: () => replica.moves,
      ...(options.forward && { forward: options.forward }),
      pending: options.pending,
      state: createStateResponder({
        accuse({ reason }) {
          replica.accusations.push(reason)
          return {}
        },
      }),
      feedEnd: async () => options.feedEnd ?? now.position + 1,
    },
  )
  return Object.assign(replica, { port })
}
