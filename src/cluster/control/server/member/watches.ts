/**
 * Serves the clients that watch the control store for changes, by long polling. Each request waits here until
 * a key under its prefix changes, or until it times out. The client then polls again, so nothing is buffered
 * for a slow one.
 */
import { LONG_POLL_MS } from '#cluster/control/client/limits.ts'
import { errorReply } from '#cluster/control/client/requests.ts'
import { PENDING_READS_MAX } from '#cluster/control/server/limits.ts'
import { type Responder, BUSY, type Member } from './member.ts'

interface Poll {
  readonly prefix: string
  after: number
  readonly untilMs: number
  readonly respond: Responder
}

export class Watches {
  readonly #member: Member
  #polls: Poll[] = []

  constructor(member: Member) {
    this.#member = member
  }

  /** Starts a poll, and responds at once if there are changes after its revision. */
  add({ prefix, after }: Pick<Poll, 'prefix' | 'after'>, respond: Responder): void {
    if (this.#polls.length >= PENDING_READS_MAX) return respond(BUSY)

    const nowMs = this.#member.clock.nowMs()
    const poll = { prefix, after, respond, untilMs: nowMs + LONG_POLL_MS }
    if (this.#keepWaiting(poll, nowMs)) this.#polls.push(poll)
  }

  /** Responds to the polls that have changes or have timed out. */
  advance(nowMs: number): void {
    this.#polls = this.#polls.filter((poll) => this.#keepWaiting(poll, nowMs))
  }

  /**
   * Returns true if a poll must keep waiting. Otherwise responds to it: with its changes, with none if it has
   * timed out, or with an error if the store no longer remembers its revision.
   */
  #keepWaiting(poll: Poll, nowMs: number): boolean {
    const { history, revision } = this.#member.store
    const changes = revision <= poll.after ? [] : history.since(poll.after, poll.prefix)
    if (changes === undefined) {
      poll.respond(
        errorReply(
          'control/too-old',
          `the changes after revision ${poll.after} are no longer available: list the keys, and watch from there`,
        ),
      )
      return false
    }

    poll.after = Math.max(poll.after, revision)
    if (changes.length === 0 && nowMs < poll.untilMs) return true
    poll.respond({ revision: poll.after, changes })
    return false
  }
}
