/**
 * Entry point of a test process: runs the test files in its arguments one after the other, and marks the end of
 * each for the reporter. Exits if it stays idle, because a failed test may leave a timer or a socket behind.
 */
import { afterEach, beforeEach, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { scaled } from '#test/support/wait.ts'
import { END_OF_FILE } from './test-reporter.ts'

/** Long enough for a hook to start a cluster between two tests. */
const IDLE_MS_MAX = scaled(300_000)

let running = 0
let idleTimer: NodeJS.Timeout | undefined
beforeEach(() => {
  running++
  clearTimeout(idleTimer)
})
afterEach(() => {
  if (--running === 0) idleTimer = setTimeout(exitIdle, IDLE_MS_MAX).unref()
})

for (const file of process.argv.slice(2)) {
  try {
    await import(pathToFileURL(file).href)
  } catch (error) {
    await test('the file loads', () => Promise.reject(error))
  }
  // Top-level tests run in order, so this one completes after all tests of the file.
  await test(END_OF_FILE)
  // The reporter only runs when the event loop turns, which synchronous tests never cause.
  await setImmediate()
}

function exitIdle(): never {
  console.error(`no test is running, but these remain: ${process.getActiveResourcesInfo().join(', ')}`)
  process.exit(1)
}
