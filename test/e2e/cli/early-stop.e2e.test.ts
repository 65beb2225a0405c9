/**
 * A role that is asked to stop during startup shuts down cleanly, even though its startup continues for a
 * moment.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { scaled } from '#test/support/wait.ts'

const CLOSED_PORT = '127.0.0.1:1'
const dir = mkdtempSync(join(tmpdir(), 'drover-early-'))
test.after(() => rmSync(dir, { recursive: true, force: true }))
const genesis = join(dir, 'genesis.json')
writeFileSync(genesis, JSON.stringify(devGenesis(1_700_000_000)))

const withStore = (role: string, ...more: readonly string[]): string[] => {
  const own = mkdtempSync(join(dir, 'p'))
  const pathArgs = ['--datadir', join(own, 'data'), '--listen', `unix:${join(own, 'link')}`]
  return [role, '--feed', CLOSED_PORT, '--port', '0', ...pathArgs, ...more]
}

const ROLES = {
  'a replica': withStore('replica', '--genesis', genesis),
  'a replica that syncs state': withStore('replica', '--chain', '1337', '--state-from', CLOSED_PORT),
  'a replica with snapshots': withStore('replica', '--genesis', genesis, '--snapshots', dir),
  'a master': withStore('master', '--client', `ws://${CLOSED_PORT}`, '--genesis', genesis),
  'a master without a genesis': withStore('master', '--client', `ws://${CLOSED_PORT}`),
  'a gateway': ['gateway', '--replicas', CLOSED_PORT, '--port', '0'],
  'a dashboard': ['dashboard', '--join', CLOSED_PORT, '--port', '0'],
  'a feed host': ['feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', `unix:${join(dir, 'socket')}`],
}

for (const [name, args] of Object.entries(ROLES))
  test(`${name} exits cleanly if its supervisor disconnects during startup`, {
    timeout: scaled(150_000),
  }, async () => {
    const role = new DroverProcess(...args)
    const start = role.start().catch(() => {}) // it need not become ready
    role.disconnect()
    assert.equal(await role.waitForExit(), 0, role.log)
    await start
    await role.waitForLog(/supervisor exited/)
  })
