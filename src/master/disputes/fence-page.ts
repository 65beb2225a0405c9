/** POST /fence with `{"master": ID, "from": NUMBER}`: this master checks an operator's fence and puts it on the feed. */
import { fromUtf8 } from '#lib/bytes.ts'
import { type HttpRequest, type HttpResponse, plain } from '#io/net/http.ts'
import type { Fence } from '#feed/records/records.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from '#master/publish/publisher.ts'

/** Resolves with undefined when the fence is on the feed, or with the reason why it was refused. */
export type Fencing = (fence: Fence) => Promise<string | undefined>

export function fencingBy(
  id: string,
  { readBack, publisher }: { readonly readBack: ReadBack; readonly publisher: Pick<Publisher, 'say'> },
): Fencing {
  return async (fence) => {
    if (fence.master === id) return `this is ${id} itself: give --master the address of a master that stays`
    const why = readBack.trust().whyNotFence(fence)
    if (why !== undefined) return why
    return (await publisher.say(fence)) ? undefined : 'too many requests wait for the feed: try again'
  }
}

/** @param fencing undefined while the master is starting */
export async function fencePage(request: HttpRequest, fencing: Fencing | undefined): Promise<HttpResponse> {
  // A web page in a browser on this machine can only send other types.
  if (request.method !== 'POST' || !(request.headers['content-type'] ?? '').startsWith('application/json'))
    return plain(415, 'a fence is a POST with content-type application/json')
  const fence = readFence(request.body)
  if (fence === undefined) return plain(400, 'the body must be {"master": ID, "from": BLOCK NUMBER}')
  if (fencing === undefined) return plain(503, 'this master is starting: try again')
  const why = await fencing(fence)
  return why === undefined ? plain(200, 'fenced') : plain(409, why)
}

function readFence(body: Uint8Array): Fence | undefined {
  try {
    const { master, from } = JSON.parse(fromUtf8(body))
    const isValid = typeof master === 'string' && Number.isSafeInteger(from) && from >= 0
    return isValid ? { kind: 'fence', master, from } : undefined
  } catch {
    return undefined // no JSON object
  }
}
