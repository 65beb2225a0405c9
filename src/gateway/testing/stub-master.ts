/**
 * Stub master for gateway tests: a real link server, with an execution client status and a request handler
 * that the test sets.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { fromUtf8 } from '#lib/bytes.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import { type LinkPort, openLinkPort } from '#link/server.ts'
import type { PendingSource } from '#link/server-deps.ts'
import { createPrng } from '#lib/prng.ts'
import type { Clock } from '#io/clock.ts'
import { silent } from '#io/logger.ts'
import type { Transport } from '#io/net/transport.ts'
import type { ClientStanding } from '#link/codec/master-status.ts'
import { block, SECRET } from './stub-replica.ts'

export type ClientAnswer =
  | { readonly result: unknown }
  | { readonly error: { readonly code: number; readonly message: string } }

export interface StubMaster {
  readonly port: LinkPort
  /** The methods that it has received, in order. */
  readonly asked: string[]
  /** The callers of those methods. */
  readonly users: Set<ClientKey>
  client: ClientStanding
  /** The newest head that the feed has decided; undefined until the master has read it. */
  head: HeadContext | undefined
  /** Handles a forwarded call. Returning undefined simulates an execution client that is down. */
  answer: (
    method: string,
    params: readonly unknown[],
  ) => ClientAnswer | undefined | Promise<ClientAnswer | undefined>
  changed(): void
}

export async function startStubMaster(
  address: string,
  parts: {
    readonly transport: Transport
    readonly clock: Clock
    readonly pending?: PendingSource
    readonly headOptions?: Readonly<Record<string, string>>
  },
): Promise<StubMaster> {
  const listeners = new Set<() => void>()
  const master: Omit<StubMaster, 'port'> = {
    asked: [],
    users: new Set(),
    client: { state: 'there', number: 1_000_000, behind: 0 },
    head: undefined,
    answer: () => undefined,
    changed() {
      for (const changed of listeners) changed()
    },
  }
  const port = await openLinkPort(
    {
      address,
      secret: SECRET,
      member: {
        ...{ role: 'master', name: `master at ${address}`, streams: 1, headOptions: parts.headOptions ?? {} },
        ...{ cluster: 'test', chainId: 1337, genesisHash: block(0).hash, generation: 1 },
      },
    },
    {
      ...parts,
      random: createPrng(address),
      log: silent,
      async forward(lent, { client }) {
        const { method, params } = JSON.parse(fromUtf8(lent)) as { method: string; params: unknown[] }
        master.asked.push(method)
        master.users.add(client)
        const answer = await master.answer(method, params)
        const json = JSON.stringify({ jsonrpc: '2.0', id: 1, ...answer })
        return { batch: false, items: [{ kind: answer === undefined ? 'retry' : 'answered', json }] }
      },
      status: () => ({
        kind: 'masterStatus',
        phase: 'ready',
        applied: (master.head?.position ?? -1) + 1,
        head: master.head,
        passed: [],
        client: master.client,
      }),
      onChange(changed) {
        listeners.add(changed)
        return () => listeners.delete(changed)
      },
    },
  )
  return Object.assign(master, { port })
}
