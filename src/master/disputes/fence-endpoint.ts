/**
 * The `POST /fence` endpoint. It takes `{"master": ID, "from": NUMBER}`, validates the operator's request to
 * fence that master, and appends the fence to the feed.
 */
import { fromUtf8 } from '#lib/bytes.ts'
import { type HttpRequest, type HttpResponse, plain } from '#io/net/http.ts'
import type { Fence } from '#feed/records/records.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** Publishes a fence. Resolves with undefined once it is on the feed, or with the reason for rejecting it. */
export type PublishFence = (fence: Fence) => Promise<string | undefined>

export function createFencePublisher(
  id: string,
  { readBack, publisher }: { readonly readBack: ReadBack; readonly publisher: Pick<Publisher, 'append'> },
): PublishFence {
  return async (fence) => {
    if (fence.master === id)
      return `${id} cannot fence itself: set --master to the address of a master that stays in service`
    const reason = readBack.trust().validateFence(fence)
    if (reason !== undefined) return reason
    return (await publisher.append(fence))
      ? undefined
      : 'too many requests are queued for the feed: try again'
  }
}

/**
 * Handles a request to `/fence`.
 *
 * @param fencing undefined while the master is starting
 */
export async function handleFenceRequest(
  request: HttpRequest,
  fencing: PublishFence | undefined,
): Promise<HttpResponse> {
  // CSRF protection: a web page in a local browser cannot send this content type.
  if (request.method !== 'POST' || !(request.headers['content-type'] ?? '').startsWith('application/json'))
    return plain(415, '/fence requires POST with content-type application/json')
  const fence = parseFence(request.body)
  if (fence === undefined) return plain(400, 'the body must be {"master": ID, "from": BLOCK NUMBER}')
  if (fencing === undefined) return plain(503, 'this master is starting: try again')
  const reason = await fencing(fence)
  return reason === undefined ? plain(200, 'fenced') : plain(409, reason)
}

function parseFence(body: Uint8Array): Fence | undefined {
  try {
    const { master, from } = JSON.parse(fromUtf8(body))
    const isValid = typeof master === 'string' && Number.isSafeInteger(from) && from >= 0
    return isValid ? { kind: 'fence', master, from } : undefined
  } catch {
    return undefined // not a JSON object
  }
}
