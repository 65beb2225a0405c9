/**
 * The cached responses of replicas and of nodes. They share one `--cache-size`, because either kind may
 * be nearly all of them, and both expire when the head moves.
 */
import type { ForwardResponse } from '#gateway/forward/master-request.ts'
import { Generations } from '#base/lib/generations.ts'
import type { SharedResponse } from './shared-response.ts'

export type Responses = Generations<SharedResponse | ForwardResponse>

/** @param bytesMax 0 disables the cache */
export function createResponses(bytesMax: number): Responses {
  return new Generations(bytesMax, bytesOf)
}

function bytesOf(response: SharedResponse | ForwardResponse): number {
  if (!('rest' in response)) return 2 * response.json.length
  const { rest } = response
  return (typeof rest === 'string' ? 2 : 1) * rest.length
}
