/** Under load, most messages only tell a commit index or repeat an acknowledgement. A later one often says more. */
import type { Message } from '#control/raft/messages.ts'

/** For messages that leave together. Raft allows the loss of any message, so this cannot harm safety. */
export function withoutSuperseded(messages: readonly Message[]): Message[] {
  return messages.filter(
    (message, at) =>
      !supersedes(
        messages.find(({ to }, i) => i > at && to === message.to),
        message,
      ),
  )
}

function supersedes(next: Message | undefined, { term, body }: Message): boolean {
  if (next?.term !== term) return false
  if (body.kind === 'append') return body.entries.length === 0 && next.body.kind === 'append'
  return body.kind === 'appended' && next.body.kind === 'appended' && next.body.index >= body.index
}
