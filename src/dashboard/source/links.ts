/**
 * Maintains a link to each replica and master that the gateway lists, as that list changes. The dashboard
 * sends no requests over these links: each member pushes its status whenever its head changes.
 */
import { createChunks } from '#lib/chunks.ts'
import { Fault } from '#lib/fault.ts'
import { openLink, type Status } from '#link/client.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'

const CONNECT_TIMEOUT_MS = 1_000
const PAUSE_MS = 250

export interface LinkSource {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly secret: string | undefined
  readonly told: (address: string, status: Status) => void
  readonly lost: (address: string) => void
}

/** Follows members until `scope` closes. @returns a function that sets the addresses to follow */
export function followMembers(source: LinkSource, scope: Scope): (addresses: readonly string[]) => void {
  const followed = new Map<string, AbortController>()
  return (addresses) => {
    for (const [address, leave] of followed) {
      if (addresses.includes(address)) continue
      leave.abort()
      followed.delete(address)
    }
    for (const address of addresses) {
      if (followed.has(address)) continue
      const leave = new AbortController()
      followed.set(address, leave)
      scope.spawn(`follow ${address}`, (signal) => keep(address, source, firstOf(signal, leave.signal)))
    }
  }
}

async function keep(address: string, source: LinkSource, over: AbortSignal): Promise<void> {
  while (!over.aborted) {
    // The gateway already logs why a link fails, so the dashboard only shows the member as down.
    await listen(address, source, over).catch((thrown: unknown) => {
      if (!(thrown instanceof Fault)) throw thrown
    })
    source.lost(address)
    await source.clock.sleep(PAUSE_MS, over).catch(() => {}) // aborted: the loop ends
  }
}

/** Opens a link and resolves when it closes. @throws Fault if the link cannot be opened */
async function listen(address: string, source: LinkSource, over: AbortSignal): Promise<void> {
  const { transport, clock, random, secret } = source
  const connection = await transport.connect(address, { timeoutMs: CONNECT_TIMEOUT_MS })
  const close = (): void => connection.close()
  over.addEventListener('abort', close)
  try {
    if (over.aborted) return
    const link = await openLink(
      connection,
      { address, group: address, name: 'dashboard', role: 'operator', secret },
      {
        ...{ clock, random, chunks: createChunks(CHUNK_BYTES, 0) },
        ...{ onOpen() {}, onFeedEnd() {}, onStatus: (_, status) => source.told(address, status) },
      },
    )
    await link.ended
  } finally {
    over.removeEventListener('abort', close)
    connection.close()
  }
}
