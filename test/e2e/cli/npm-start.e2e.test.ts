/** `npm start` runs `drover dev` under a shell, which does not forward SIGTERM. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { commandLine } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000

test('drover dev cleans up when the shell that npm started exits', {
  ...needs('anvil'),
  timeout: scaled(3 * WAIT_MS),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-npm-'))
  const ports = `--port ${await freePort()} --dashboard-port ${await freePort()}`
  const drover = [process.execPath, ...commandLine([])].map((word) => `"${word}"`).join(' ')
  // The second command prevents the shell from replacing itself with the process (exec).
  const shell = spawn('sh', ['-c', `${drover} dev --masters 1 --replicas 1 --gateways 1 ${ports}; true`], {
    env: { ...process.env, npm_lifecycle_event: 'start', TMPDIR: dir },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let output = ''
  shell.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()))
  try {
    await waitFor('the cluster', WAIT_MS, () => (output.includes('is running') ? true : undefined))
    // The compile cache is kept for the next start.
    const folders = (): string[] => readdirSync(dir).filter((name) => /^drover-(?!code-cache-)/.test(name))
    assert.ok(folders().length > 0)
    shell.kill('SIGKILL')
    await waitFor('its directories to be removed', WAIT_MS, () => (folders().length === 0 ? true : undefined))
  } finally {
    shell.stdout.destroy()
    rmSync(dir, { recursive: true, force: true })
  }
})
