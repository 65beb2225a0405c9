/**
 * Entry point of a test process: runs the test files in its arguments one after the other, and marks the end of
 * each for the reporter. Exits if it stays idle, because a failed test may leave a timer or a socket behind.
 */
import { createHook } from 'node:async_hooks'
import { afterEach, beforeEach, mock, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { scaled } from '#test/support/wait.ts'
import { END_OF_FILE } from './reporter.ts'

/** Long enough for a hook to start a cluster between two tests. */
const IDLE_MS_MAX = scaled(300_000)

const files = process.argv.slice(2)
if (files.length > 1) disableAsyncTracking()

let running = 0
let idleTimer: NodeJS.Timeout | undefined
beforeEach(() => {
  running++
  clearTimeout(idleTimer)
})
afterEach(() => {
  if (--running === 0) idleTimer = setTimeout(exitIdle, IDLE_MS_MAX).unref()
})

for (const file of files) {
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

/**
 * Keeps `node:test` from enabling its async hook, which follows every promise in order to attribute an uncaught error
 * to a test, and takes up to a third of the CPU in virtual time. Such an error then fails the current file instead.
 */
function disableAsyncTracking(): void {
  mock.method(Object.getPrototypeOf(createHook({})), 'enable', () => {}, { times: 1 })
  for (const event of ['uncaughtException', 'unhandledRejection'])
    process.on(event, (error: unknown) => {
      console.error(`${event}; run the file by itself to see which test caused it:`, error)
      process.exit(1)
    })
}

function exitIdle(): never {
  console.error(`no test is running, but these remain: ${process.getActiveResourcesInfo().join(', ')}`)
  process.exit(1)
}
