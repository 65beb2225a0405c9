/**
 * Calls a master's node for backfill, the download of the old blocks that a store lacks. The calls are marked
 * as `bulk`, so the master serves its other callers first. They bypass the master's cache of responses about
 * finalized blocks, which it uses only for a call that states which block is finalized.
 */
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { type Link, openLink } from '#cluster/link/client.ts'
import { parseResponse } from '#cluster/link/streaming/parse-response.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import { withKind } from '#ethereum/rpc/dialect/client-errors.ts'
import type { CallClient } from './fetch-block.ts'

/** The deadline of a call, including the time that it spends in the master's queue. */
const DEADLINE_MS = 30_000

/** Creates a link client that connects on its first call, and again after losing the connection. */
export function createBulkClient(
  master: { readonly address: string; readonly name: string; readonly secret: string | undefined },
  deps: DialDeps & { readonly chunks: BufferPool },
  signal: AbortSignal,
): CallClient {
  let opening: Promise<Link> | undefined
  const open = async (): Promise<Link> => {
    try {
      const linkDeps = { ...deps, onOpen: () => {}, onStatus: () => {}, onFeedEnd: () => {} }
      const link = await openLink({ ...master, peerRole: 'master' }, linkDeps, signal)
      void link.ended.then(() => (opening = undefined))
      return link
    } catch (error) {
      opening = undefined
      if (faultCode(error) === undefined && !signal.aborted) throw error
      throw new Fault('backfill/unavailable', `the master is unreachable: ${messageOf(error)}`)
    }
  }

  return async (method, params) => {
    opening ??= open()
    const link = await opening
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params, bulk: true }))
    const outcome = await link.request({ body, deadlineMs: DEADLINE_MS }, { signal })
    if (outcome.kind !== 'response')
      throw new Fault('backfill/unavailable', `the master did not respond to ${method} (${outcome.kind})`)

    // Parse without a size limit, because the master has already applied its --max-response-size.
    const response = await parseResponse(outcome.response, { responseBytesMax: Infinity })
    if (response) return response.error ? { error: withKind(response.error, response.errorKind) } : response

    // The response is not the node's. Report the master's reason for not forwarding the call, if it gave one.
    const [item] = outcome.response.items
    const reason = item?.kind === 'retry' ? JSON.parse(item.json).error?.message : undefined
    throw new Fault('backfill/unavailable', reason ?? `the master did not forward ${method}`)
  }
}
