/** A gateway keeps running when its members file changes, and SIGHUP does not terminate it. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'

test('a gateway reloads its members file and survives SIGHUP', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-members-'))
  const file = join(dir, 'members.json')
  const [first, second, master] = ['r1', 'r2', 'm1'].map((name) => `unix:${join(dir, name)}`)
  writeFileSync(file, JSON.stringify({ replicas: [first] }))
  const gateway = new DroverProcess('gateway', '--members-file', file, '--port', '0')
  try {
    const { http } = await gateway.start()
    const listed = async (): Promise<readonly (string | undefined)[]> => {
      const status = (await (await fetch(`${String(http)}/status`)).json()) as GatewayStatus
      return [...status.replicas, ...status.masters].map(({ address }) => address)
    }
    assert.deepEqual(await listed(), [first])
    writeFileSync(file, JSON.stringify({ replicas: [first, second], masters: [master] }))
    gateway.signal('SIGHUP')
    await waitFor('the new members', 20_000, async () => ((await listed()).length === 3 ? true : undefined))
    assert.deepEqual(await listed(), [first, second, master])
    assert.equal(gateway.isRunning, true)
  } finally {
    await gateway.stop()
    rmSync(dir, { recursive: true })
  }
})
