/** Test helper that runs `npm run sim` in a child process. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const root = join(import.meta.dirname, '..', '..')

/**
 * Runs the simulation with these arguments and returns its standard output.
 *
 * @throws if a seed fails; the error includes the output
 */
export async function simulate(...args: readonly string[]): Promise<string> {
  const { stdout } = await run(process.execPath, ['tools/sim.ts', ...args], {
    cwd: root,
    maxBuffer: 64 * 1024 * 1024,
  })
  return stdout
}
