/**
 * Fits a body to the links, if the operator has raised `--max-request-size` above the size of their messages. The reads
 * of a batch go to a replica in one message, and every other call in one of its own. A call that does not fit fails
 * with an error that says so, because a link would refuse it as if it were overloaded, and callers would retry in vain.
 */
import { utf8 } from '#base/lib/bytes.ts'
import { BODY_BYTES_MAX } from '#cluster/link/requests.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import { type Call, type Calls, failure, isSettled } from '#gateway/calls/calls.ts'

const TOO_LARGE: RpcError = {
  code: CODE.tooLarge,
  message: `request too large: whatever --max-request-size is, a gateway passes on ${BODY_BYTES_MAX} bytes of one call, or of the reads of one batch. Send less at once`,
}

export function exceedsLink({ body }: Pick<Calls, 'body'>): boolean {
  return body.length > BODY_BYTES_MAX
}

/** Replaces each call that does not fit with its error. */
export function limitToLink(calls: Calls): Calls {
  let readBytes = 1 // a batch has a bracket, and a comma or a bracket after each call
  const items = calls.items.map((item) => {
    if (isSettled(item)) return item

    const isRead = item.where === 'replica'
    const bytes = (isRead ? readBytes : 0) + utf8(item.requestText).length + 1
    if (bytes > BODY_BYTES_MAX) return failure(item, TOO_LARGE)

    if (isRead) readBytes = bytes
    return item
  })

  // A body of only reads is sent as it is, so drop the whitespace between them, which was not counted.
  const reads = items.filter((item): item is Call => !isSettled(item) && item.where === 'replica')
  return { ...calls, items, body: reads.length === items.length ? bodyOf(reads, calls.batch) : calls.body }
}
