/**
 * Maintains a link to each replica and master that the gateway lists, as that list changes. The dashboard
 * sends no requests over these links: each member pushes its status whenever its head changes.
 */
import { createBufferPool } from '#lib/buffer-pool.ts'
import { Fault } from '#lib/fault.ts'
import { openLink, type Status } from '#link/client.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'

const CONNECT_TIMEOUT_MS = 1_000
const RETRY_MS = 250

export interface LinkSource {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly secret: string | undefined
  readonly onStatus: (address: string, status: Status) => void
  readonly onLost: (address: string) => void
}

/** Follows members until `scope` closes. @returns a function that sets the addresses to follow */
export function followMembers(source: LinkSource, scope: Scope): (addresses: readonly string[]) => void {
  const followed = new Map<string, AbortController>()
  return (addresses) => {
    for (const [address, controller] of followed) {
      if (addresses.includes(address)) continue
      controller.abort()
      followed.delete(address)
    }
    for (const address of addresses) {
      if (followed.has(address)) continue
      const controller = new AbortController()
      followed.set(address, controller)
      scope.spawn(`follow ${address}`, (signal) =>
        maintainLink(address, source, anySignal(signal, controller.signal)),
      )
    }
  }
}

async function maintainLink(address: string, source: LinkSource, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    // The gateway already logs why a link fails, so the dashboard only shows the member as down.
    await listen(address, source, signal).catch((error: unknown) => {
      if (!(error instanceof Fault)) throw error
    })
    source.onLost(address)
    await source.clock.sleep(RETRY_MS, signal).catch(() => {}) // aborted: the loop ends
  }
}

/** Opens a link and resolves when it closes. @throws Fault if the link cannot be opened */
async function listen(address: string, source: LinkSource, signal: AbortSignal): Promise<void> {
  const { transport, clock, random, secret } = source
  const connection = await transport.connect(address, { timeoutMs: CONNECT_TIMEOUT_MS })
  const close = (): void => connection.close()
  signal.addEventListener('abort', close)
  try {
    if (signal.aborted) return
    const link = await openLink(
      connection,
      { address, group: address, name: 'dashboard', role: 'operator', secret },
      {
        clock,
        random,
        chunks: createBufferPool(CHUNK_BYTES, 0),
        onOpen() {},
        onFeedEnd() {},
        onStatus: (_, status) => source.onStatus(address, status),
      },
    )
    await link.ended
  } finally {
    signal.removeEventListener('abort', close)
    connection.close()
  }
}
