/**
 * Coalesces outgoing Raft messages. Under load, most messages only carry a commit index or repeat an
 * acknowledgement, and a later message often supersedes them.
 */
import type { Message } from '#cluster/control/raft/messages.ts'

/**
 * Removes superseded messages from a batch that is sent together. Raft tolerates the loss of any message, so
 * this cannot affect safety.
 */
export function withoutSuperseded(messages: readonly Message[]): Message[] {
  return messages.filter((message, at) => {
    const nextToSameMember = messages.find(({ to }, i) => i > at && to === message.to)
    return !supersedes(nextToSameMember, message)
  })
}

/**
 * Checks whether `next` makes a message redundant. Any append supersedes an empty one, and an acknowledgement
 * supersedes one of the same or a lower index.
 */
function supersedes(next: Message | undefined, { term, body }: Message): boolean {
  if (next?.term !== term) return false
  if (body.kind === 'append') return body.entries.length === 0 && next.body.kind === 'append'
  return body.kind === 'appended' && next.body.kind === 'appended' && next.body.index >= body.index
}
