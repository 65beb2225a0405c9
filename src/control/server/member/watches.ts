/**
 * Serves watches by long polling. Each request waits here until a key under its prefix changes, so a slow
 * watcher holds no resources.
 */
import { LONG_POLL_MS } from '#control/client/limits.ts'
import { refusal } from '#control/client/requests.ts'
import { PENDING_READS_MAX } from '#control/server/limits.ts'
import { type Answer, BUSY, type Member } from './member.ts'

interface Poll {
  readonly prefix: string
  after: number
  readonly untilMs: number
  readonly answer: Answer
}

export class Watches {
  readonly #member: Member
  #polls: Poll[] = []

  constructor(member: Member) {
    this.#member = member
  }

  add({ prefix, after }: Pick<Poll, 'prefix' | 'after'>, answer: Answer): void {
    if (this.#polls.length >= PENDING_READS_MAX) return answer(BUSY)
    const nowMs = this.#member.clock.nowMs()
    const poll = { prefix, after, answer, untilMs: nowMs + LONG_POLL_MS }
    if (this.#waitsOn(poll, nowMs)) this.#polls.push(poll)
  }

  /** Responds to the polls that have changes or have timed out. */
  advance(nowMs: number): void {
    this.#polls = this.#polls.filter((poll) => this.#waitsOn(poll, nowMs))
  }

  #waitsOn(poll: Poll, nowMs: number): boolean {
    const { history, revision } = this.#member.store
    const changes = revision <= poll.after ? [] : history.since(poll.after, poll.prefix)
    if (changes === undefined) {
      poll.answer(
        refusal(
          'control/too-old',
          `the changes after revision ${poll.after} are no longer available: list the keys, and watch from there`,
        ),
      )
      return false
    }
    poll.after = Math.max(poll.after, revision)
    if (changes.length === 0 && nowMs < poll.untilMs) return true
    poll.answer({ revision: poll.after, changes })
    return false
  }
}
