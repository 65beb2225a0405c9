/** What both trials need to follow their guide. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { DocsPage } from '#test/support/docs-page.ts'
import { waitFor } from '#test/support/wait.ts'
import { sh } from './namespaces.ts'

const WAIT_MS = 300_000
const POLL_MS = 3_000
const VIOLATIONS_SHOWN = 20

/** Runs a step, prints its line and its violations, and returns whether there were none. An exception is one too. */
export async function runStep(name: string, step: () => Promise<readonly string[]>): Promise<boolean> {
  const startMs = Date.now()
  const violations = await step().catch((error) => [inspect(error)])
  const seconds = Math.round((Date.now() - startMs) / 1_000)
  console.log(`${violations.length > 0 ? 'FAIL' : 'ok  '} ${name} (${seconds} s)`)
  for (const violation of violations.slice(0, VIOLATIONS_SHOWN)) console.log(`       ${violation}`)
  return violations.length === 0
}

/** Repeats a script until it succeeds and its output matches, and returns that output. */
export function until(script: string, expected = /^/): Promise<string> {
  let isFirst = true
  return waitFor(script, WAIT_MS, async () => {
    if (!isFirst) await sleep(POLL_MS)
    isFirst = false
    const output = await sh(script)
    assert.match(output, expected, output)
    return output
  })
}

/** Returns the command in a row of a guide's table of tasks. */
export function commandOf(guide: DocsPage, task: string): string {
  const [, command] = new RegExp(`^\\| ${task}[^|]*\\| [^\`]*\`(.*?)\``, 'm').exec(guide.text) ?? []
  return command ?? assert.fail(`the guide has no task "${task}"`)
}
