/** Helpers for snapshot tests that run real processes. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempDisposableSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'

export const WAIT_MS = 120_000

/** Returns the output of a command that must succeed. */
export async function drover(...words: readonly string[]): Promise<string> {
  const { code, output } = await DroverProcess.run(...words)
  assert.equal(code, 0, `drover ${words.join(' ')}:\n${output}`)
  return output
}

export async function untilLogged(process: DroverProcess, words: string): Promise<void> {
  await waitFor(
    `"${words}" in the log`,
    WAIT_MS,
    () => process.log.includes(words) || !process.isRunning || undefined,
  )
  assert.ok(process.log.includes(words), process.log)
}

/** Corrupts the file in place, as a bad disk would. A second call restores it. */
export function corruptLastByte(path: string): void {
  const bytes = readFileSync(path)
  writeFileSync(path, bytes.with(-1, (bytes.at(-1) as number) ^ 1), { flag: 'r+' })
}

/**
 * Backs a node up with tar under `drover maintain`, as docs/operations/upgrade.md#restart-a-node does.
 *
 * @returns a function that kills the node, and replaces its data directory with the backup
 */
export async function backUpNode(
  node: GethNode,
  masterUrl: string,
  stack: AsyncDisposableStack,
): Promise<() => Promise<void>> {
  const { dir } = node.settings
  const archive = join(stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-backup-'))).path, 'geth.tar')
  const script = [
    await shellCommandFor(() => node.stop(), stack),
    `tar -cf '${archive}' -C '${dir}' .`,
    await shellCommandFor(() => node.start(), stack),
  ].join(' && ')
  await drover('maintain', '--master', masterUrl, '--wait', '1m', '--', 'sh', '-c', script)
  return async () => {
    await node.stop('SIGKILL')
    rmSync(dir, { recursive: true })
    mkdirSync(dir)
    execFileSync('tar', ['-xf', archive, '-C', dir])
    await node.start()
  }
}

/** A shell command that runs `act` in this process. */
async function shellCommandFor(act: () => Promise<unknown>, stack: AsyncDisposableStack): Promise<string> {
  const server = createServer((_, response) => {
    void act().then(
      () => response.end(),
      (error: unknown) => {
        console.error(error)
        response.destroy()
      },
    )
  })
  const port = await freePort()
  await once(server.listen(port, '127.0.0.1'), 'listening')
  stack.defer(() => server.close().closeAllConnections())
  return `'${process.execPath}' -e "fetch('http://127.0.0.1:${port}')"`
}

/** Starts a command and kills it when `isTime` returns true. Returns false if it had already exited. */
export async function killedWhen(
  isTime: (log: string) => boolean,
  ...words: readonly string[]
): Promise<boolean> {
  const command = new DroverProcess(...words)
  const ended = command.start(WAIT_MS).catch(() => {}) // it never reports ready
  while (command.isRunning && !isTime(command.log)) await sleep(2)
  await Promise.all([command.kill('SIGKILL'), ended])
  return command.exitStatus === 'SIGKILL'
}
