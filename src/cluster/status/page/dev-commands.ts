/**
 * The commands that the dashboard page can send to a dev cluster: stop or start a member, trigger a reorg, and
 * add or remove an on-demand replica. Only `drover dev` provides and executes them.
 */
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import type { DevCapabilities } from '#cluster/status/contract.ts'

export type DevCommand =
  | { readonly kind: 'stop' | 'start'; readonly id: string }
  | { readonly kind: 'replaceBlocks' }
  | { readonly kind: 'addReplica' }
  | { readonly kind: 'removeReplica' }

export interface DevControl {
  readonly capabilities: DevCapabilities
  /** Executes a command. On failure it rejects with a human-readable reason. */
  execute(command: DevCommand): Promise<void>
}

/**
 * Returns true if a request is JSON from the dashboard's own origin. This guards against cross-site requests:
 * another site can post a form or plain text here, but cannot send JSON or forge the `Origin` header.
 */
export function isSameOrigin({ headers }: Pick<HttpRequest, 'headers'>): boolean {
  return headers['content-type'] === 'application/json' && headers['origin'] === `http://${headers['host']}`
}

/** Parses a command from a request body. Returns undefined if it is malformed or not available. */
export function parseCommand(body: Uint8Array, capabilities: DevCapabilities): DevCommand | undefined {
  let value: { readonly kind?: unknown; readonly id?: unknown } | null
  try {
    value = JSON.parse(fromUtf8(body)) as typeof value
  } catch {
    return undefined
  }

  if (value?.kind === 'replaceBlocks' && capabilities.replaceBlocks > 0) return { kind: 'replaceBlocks' }
  if (capabilities.onDemand && value?.kind === capabilities.onDemand) return { kind: capabilities.onDemand }

  const id = capabilities.stoppable.find((each) => each === value?.id)
  const kind = value?.kind
  return (kind === 'stop' || kind === 'start') && id !== undefined ? { kind, id } : undefined
}
