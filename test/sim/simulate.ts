/** Test helper that runs `npm run sim` in a child process. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const root = join(import.meta.dirname, '..', '..')
const SHOWN_LINES = 20

/**
 * Runs the simulation with these arguments and returns its standard output.
 *
 * @throws if a seed fails; the error includes the end of the output
 */
export async function simulate(...args: readonly string[]): Promise<string> {
  const { stdout } = await run(process.execPath, ['tools/sim.ts', ...args], {
    cwd: root,
    maxBuffer: 64 * 1024 * 1024,
  }).catch((error: Error & { readonly stdout?: string }) => {
    throw new Error(`${error.message}${error.stdout?.split('\n').slice(-SHOWN_LINES).join('\n')}`)
  })
  return stdout
}
