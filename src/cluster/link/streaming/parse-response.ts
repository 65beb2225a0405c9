/** Parses a master's response for a member that needs its value, even if the master streams it. */
import { joinParts } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { responseText } from '#cluster/link/codec/response.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { parseInPieces, type SizeLimits, withinLimits } from '#ethereum/rpc/client/large-responses.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'

/**
 * Returns the parsed JSON-RPC response. If a streamed response exceeds `limits`, it returns an error response
 * instead. It returns undefined if the master has sent neither a result nor an error, or if the stream fails.
 */
export async function parseResponse(
  response: RpcResponse,
  limits: SizeLimits,
): Promise<ReturnType<typeof JSON.parse>> {
  const [item] = response.items
  if (item?.kind !== 'streamed') return JSON.parse(responseText(response) ?? 'null') ?? undefined

  let value: unknown
  const parser = parseInPieces((parsed) => {
    value = parsed
  })
  const sink = withinLimits(limits, parser)

  try {
    for (let parts = await item.stream.next(); parts; parts = await item.stream.next())
      sink.write(joinParts(parts))
    sink.end()
    return value
  } catch (error) {
    item.stream.cancel()
    if (faultCode(error) === undefined) throw error
    if (faultCode(error) !== 'net/response-too-large') return undefined
    return { error: { code: CODE.tooLarge, message: messageOf(error) }, errorKind: 'tooLarge' }
  }
}
