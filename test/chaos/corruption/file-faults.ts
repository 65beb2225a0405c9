/**
 * Draws faults in every kind of file, without a cluster. A child process reads the files, because damage may end it.
 * That counts as an error, which is allowed. A wrong result and a hang are not.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { scaled } from '#test/support/wait.ts'
import type { Outcome, Progress } from './reader.ts'

const READER = fileURLToPath(new URL('./reader.ts', import.meta.url))
const HANG_MS = 60_000

/** Runs one fault for each seed from `from` up to, but excluding, `to`. */
export async function runFileFaults({
  from,
  to,
}: Record<'from' | 'to', number>): Promise<{ verdict: string; violations: string[] }> {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-corruption-'))
  const results: Result[] = []
  while (from + results.length < to) results.push(...(await runReader(dir.path, from + results.length, to)))
  const tally = (some: readonly Result[]): string =>
    [...Map.groupBy(some, ({ outcome }) => outcome)]
      .map(([outcome, { length }]) => `${length} ${outcome}`)
      .join(', ')
  const byKind = Map.groupBy(results, ({ kind }) => kind)
  return {
    verdict: `${results.length} faults in ${byKind.size} kinds of file: ${tally(results)}`,
    violations: results.flatMap(({ outcome, fault, detail = '' }) =>
      outcome === 'wrong' || outcome === 'hung' ? `${fault}: ${outcome} ${detail}` : [],
    ),
  }
}

type Result = Omit<Progress, 'outcome'> & { readonly outcome: Outcome | 'ended the process' | 'hung' }

async function runReader(dir: string, from: number, to: number): Promise<Result[]> {
  const child = spawn(process.execPath, [READER, dir, String(from), String(to)], { cwd: dir })
  const closed = once(child, 'close')
  const timer = setTimeout(() => child.kill('SIGKILL'), scaled(HANG_MS))
  const results: Result[] = []
  let pending = undefined as Progress | undefined
  let stderr = ''
  child.stderr.on('data', (text) => (stderr = `${stderr}${text}`.slice(-2_000)))
  for await (const line of createInterface(child.stdout)) {
    timer.refresh()
    const { outcome, ...progress } = JSON.parse(line) as Progress
    pending = outcome ? undefined : progress
    if (outcome) results.push({ ...progress, outcome })
  }
  const [code] = await closed
  clearTimeout(timer)
  // Node exits with 13 if it awaits a promise that nothing can settle.
  if (pending)
    results.push({ ...pending, outcome: child.killed || code === 13 ? 'hung' : 'ended the process' })
  else if (code !== 0 || results.length === 0) throw new Error(`the reader failed on intact files: ${stderr}`)
  return results
}
