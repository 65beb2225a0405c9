/** Checks that `drover doctor`, `drover master` and `drover dev` all refuse a node, and say what to do. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DroverProcess, type ExitResult } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'

export function runDoctor(client: string): Promise<ExitResult> {
  return DroverProcess.run('doctor', '--client', client, '--json')
}

/**
 * Starts a master and a dev cluster, which must exit by themselves.
 *
 * @param remedy texts, such as the node's flags, that all three commands must print
 */
export async function assertRefused(
  client: string,
  doctor: ExitResult,
  remedy: readonly string[],
): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-refused-'))
  const run = async (command: string, ...args: string[]): Promise<ExitResult> =>
    DroverProcess.run(
      command,
      '--client',
      client,
      '--datadir',
      join(dir, command),
      '--port',
      `${await freePort()}`,
      ...args,
    )
  try {
    // No feed is needed, because a master checks its node first.
    const master = await run(
      'master',
      '--id',
      'm1',
      '--feed',
      `unix:${dir}/feed`,
      '--listen',
      `unix:${dir}/link`,
    )
    const dev = await run('dev', '--replicas', '1', '--dashboard-port', `${await freePort()}`)
    for (const [command, { code, output }] of Object.entries({ doctor, master, dev })) {
      assert.equal(code, 1, `drover ${command} exited with ${code}: ${output}`)
      for (const text of remedy)
        assert.ok(output.includes(text), `drover ${command} must name ${text}: ${output}`)
    }
    const predicted = predictedTexts(doctor)
    for (const { output } of [master, dev]) {
      const words = output.replaceAll(/\\n|\s+/g, ' ').replaceAll('\\"', '"')
      assert.ok(
        predicted.some((text) => words.includes(text)),
        `drover doctor said ${predicted.join('\n')}\nbut: ${output}`,
      )
    }
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}

/** Returns what `drover doctor` advised for each failure. A finding without a separate remedy has it in its text. */
function predictedTexts({ output }: ExitResult): string[] {
  const { findings } = JSON.parse(output) as { findings: { status: string; text: string; remedy?: string }[] }
  return findings
    .filter(({ status }) => status === 'failed')
    .map(({ text, remedy }) => remedy?.split('; or ')[0] ?? text)
}
