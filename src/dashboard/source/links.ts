/**
 * Maintains a link to each replica and master that the gateway lists, as that list changes. The dashboard
 * sends no requests over these links: each member pushes its status whenever its head changes.
 */
import { createBufferPool } from '#lib/buffer-pool.ts'
import { createLink, type Link, linkTarget, type Status } from '#link/client.ts'
import { type DialDeps, keepConnected } from '#net/dial.ts'
import { anySignal } from '#lib/abort.ts'
import type { Scope } from '#lib/scope.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'

export interface LinkSource extends DialDeps {
  readonly secret: string | undefined
  readonly onStatus: (address: string, status: Status) => void
  /** Called before each status of a master that follows a dev node. */
  readonly onDevNode: () => void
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

function maintainLink(address: string, source: LinkSource, signal: AbortSignal): Promise<void> {
  const { clock, secret } = source
  const deps = {
    clock,
    chunks: createBufferPool(CHUNK_BYTES, 0),
    onOpen() {},
    onFeedEnd() {},
    onStatus({ member }: Link, status: Status) {
      if (member.isDevNode) source.onDevNode()
      source.onStatus(address, status)
    },
  }
  // The gateway already logs why a link fails, so the dashboard only shows the member as down.
  const onLost = (): void => source.onLost(address)
  return keepConnected(
    () => linkTarget({ address, name: 'dashboard', role: 'operator', secret }),
    {
      ...source,
      take: (connection, host) =>
        createLink(connection, host, { address, group: address }, deps).ended.then(onLost),
      onFailure: onLost,
    },
    signal,
  )
}
