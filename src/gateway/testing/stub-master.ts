/** Stub master for gateway tests: a real link server, with a node status and a request handler that the test sets. */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { type LinkServer, startLinkServer } from '#cluster/link/server.ts'
import type { LinkHandler, PendingSource } from '#cluster/link/server-deps.ts'
import type { Subscribe } from '#cluster/link/shared-subscriptions.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import {
  CLIENT_HEAD,
  type ClientStatus,
  type UntrustedRules,
  writeMasterResponse,
} from '#cluster/link/codec/master-status.ts'
import { PROVE_ABSENCE, RECORD_TRANSACTION } from '#cluster/link/codec/sent-transactions.ts'
import type { ResponseItem, RetryItem } from '#ethereum/rpc/server/response.ts'
import { block, SECRET } from './stub-replica.ts'
import { FindingSet } from '#cluster/link/findings/finding-set.ts'
import {
  type FindingSets,
  serveFindings,
  SYNC_FINDINGS,
  type SyncRequest,
} from '#cluster/link/findings/sync.ts'
import { withFilterStore } from '#cluster/link/filter-store.ts'

export type StubResponse =
  { readonly result: unknown } | { readonly error: { readonly code: number; readonly message: string } }

/** A response, or a master's own failure. */
type StubOutcome = StubResponse | { readonly retry: RetryItem['cause'] } | undefined

export interface StubMaster {
  readonly port: LinkServer
  /** The methods that it has received, in order. */
  readonly received: string[]
  /** The callers of those methods. */
  readonly callers: Set<CallerKey>
  /** Its copies of the findings. */
  findings: FindingSets
  client: ClientStatus
  conditions?: readonly ConditionCode[]
  rules?: UntrustedRules
  /** The newest head that the feed has decided; undefined until the master has read it. */
  head: HeadContext | undefined
  /** Handles a forwarded call. Returning undefined simulates a node that is down. */
  respond: (method: string, params: readonly unknown[]) => StubOutcome | Promise<StubOutcome>
  /** Replaces the stub's own handling of calls, as with a master's real forwarder. */
  forward?: LinkHandler<undefined>
  /** Sends a new status. Call it after changing `client`, `conditions` or `head`. */
  changed(): void
}

export async function startStubMaster(
  address: string,
  deps: {
    readonly transport: Transport
    readonly clock: Clock
    readonly pending?: PendingSource
    readonly subscribe?: Subscribe | undefined
    readonly isDevNode?: boolean
    readonly clientAgeMs?: (() => number) | undefined
  },
): Promise<StubMaster> {
  const listeners = new Set<() => void>()
  const master: Omit<StubMaster, 'port'> = {
    received: [],
    callers: new Set(),
    findings: { selfCheck: new FindingSet(deps.clock), portable: new FindingSet(deps.clock) },
    client: { state: 'connected', number: 1_000_000, behind: 0 },
    head: undefined,
    respond: () => undefined,
    changed() {
      for (const changed of listeners) changed()
    },
  }

  const port = await startLinkServer(
    {
      address,
      secret: SECRET,
      member: {
        role: 'master',
        name: `master at ${address}`,
        streams: 1,
        isDevNode: deps.isDevNode,
        cluster: 'test',
        chainId: 1337,
        genesisHash: block(0).hash,
        generation: 1,
      },
    },
    {
      ...deps,
      random: createPrng(address),
      log: silent,
      forward: withFilterStore(deps.clock, async (lent, work) => {
        if (master.forward !== undefined) return master.forward(lent, work)

        const { method, params } = JSON.parse(fromUtf8(lent)) as { method: string; params: unknown[] }
        // Respond with false to the calls that a real master serves itself, because the stub has neither a
        // chain nor a record of sent transactions.
        if (method === PROVE_ABSENCE || method === RECORD_TRANSACTION || method === CLIENT_HEAD)
          return {
            batch: false,
            items: [{ kind: 'responded', json: writeMasterResponse({ kind: 'result', json: 'false' }) }],
          }

        if (method === SYNC_FINDINGS) {
          const json = JSON.stringify(serveFindings(master.findings, params[0] as SyncRequest))
          return {
            batch: false,
            items: [{ kind: 'responded', json: writeMasterResponse({ kind: 'result', json }) }],
          }
        }

        master.received.push(method)
        master.callers.add(work.callerKey)
        const response = (await master.respond(method, params)) ?? { retry: 'lost' }
        const json = JSON.stringify({ jsonrpc: '2.0', id: 1, ...response })
        const item: ResponseItem =
          'retry' in response ? { kind: 'retry', cause: response.retry, json } : { kind: 'responded', json }
        return { batch: false, items: [item] }
      }),
      status: () => ({
        kind: 'masterStatus',
        phase: 'ready',
        applied: (master.head?.position ?? -1) + 1,
        head: master.head,
        passed: [],
        client: master.client,
        conditions: master.conditions,
        rules: master.rules,
      }),
      onChange(changed) {
        listeners.add(changed)
        return () => listeners.delete(changed)
      },
    },
  )
  return Object.assign(master, { port })
}
