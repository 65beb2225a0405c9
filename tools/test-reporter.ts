/**
 * Node's TAP reporter, with the failed tests repeated right before the totals: a reader who sees only the end of a long run
 * still learns what failed, and where.
 */
import { tap } from 'node:test/reporters'
import type { TestEvent } from 'node:test/reporters'

const CAUSES_MAX = 4

/** Prints TAP for `source`, and each failed test as a comment before the plan line at the end. */
export default async function* report(source: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const failures: string[] = []
  async function* watched(): AsyncGenerator<TestEvent> {
    for await (const event of source) {
      if (event.type === 'test:fail') failures.push(failure(event.data))
      yield event
    }
  }
  for await (const text of tap(watched())) {
    if (/^1\.\.\d+\n/.test(text)) yield failures.join('')
    yield text
  }
}

function failure({ name, file, line, details }: Extract<TestEvent, { type: 'test:fail' }>['data']): string {
  const text = withCauses(details.error.cause ?? details.error)
  return `# FAILED ${name} (${file}:${line})\n${text.replace(/^/gm, '#   ')}\n`
}

/** Many tests wrap what went wrong in an error that carries a log. */
function withCauses(reason: unknown, depth = 0): string {
  if (!(reason instanceof Error)) return String(reason)
  const text = reason.stack ?? reason.message
  if (reason.cause === undefined || depth === CAUSES_MAX) return text
  return `${text}\nbecause of ${withCauses(reason.cause, depth + 1)}`
}
