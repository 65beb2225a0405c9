import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'
import { checkMachine } from '#service/cluster-file/inputs.ts'
import { openCluster } from '#service/cluster-file/machine.ts'
import { fingerprintOf } from './changes.ts'
import { combineRoles, partsOf } from './combine.ts'
import { readProcessLists, saveProcessList } from './process-list.ts'
import { describeReload } from './run.ts'

function setUp(t: TestContext) {
  const dir = mkdtempDisposableSync(join(tmpdir(), 'drover-dry-run-'))
  t.after(() => dir.remove())
  process.env['CACHE_DIRECTORY'] = dir.path
  const path = join(dir.path, 'drover.yaml')

  const open = (changes: object) => {
    const text = JSON.stringify({
      cluster: 'test',
      chain: 1337,
      datadir: dir.path,
      secret: 'f'.repeat(64),
      feed: { embedded: 'a' },
      machines: { a: { address: '10.0.0.1', roles: ['master', 'replica', 'gateway'] } },
      master: { client: 'geth.ipc' },
      ...changes,
    })
    return openCluster({ path, machine: 'a', text }, {})
  }

  return {
    path,
    dryRun: async (changes = {}, roles = 'all') =>
      (await describeReload(await open(changes), roles)).join('\n'),

    /** Saves the list of a supervisor that runs the unchanged file. */
    async supervise(roles: string): Promise<void> {
      const processes = combineRoles(checkMachine(await open({}), roles).processes).map((one) => ({
        role: one.role,
        roles: partsOf(one).map(({ role }) => role),
        machine: one.machine,
        name: partsOf(one)
          .map(({ role }) => role)
          .join('+'),
        fingerprint: fingerprintOf(one),
      }))
      saveProcessList(path, { machine: 'a', roles, chainId: '1337', processes })
    },

    /** Changes the process that the saved list names as its writer. */
    changeWriter(changes: object): void {
      const [file = assert.fail()] = globSync(join(dir.path, '*.processes'))
      const list = JSON.parse(readCheckedFile(file, silent) ?? '') as { writer: object }
      writeCheckedFile(file, JSON.stringify({ ...list, writer: { ...list.writer, ...changes } }))
    },
  }
}

test('describeReload refuses another chain while the cluster runs', async (t) => {
  const { dryRun, supervise } = setUp(t)
  assert.match(await dryRun({ chain: 1338 }), /no running Drover/)

  await supervise('all')
  await assert.rejects(dryRun({ chain: 1338 }), {
    code: 'options/config-file',
    message: /runs on chain 1337/,
  })
})

test('describeReload ignores the list of a supervisor whose PID another process has now', async (t) => {
  const { dryRun, supervise, changeWriter } = setUp(t)
  await supervise('all')
  changeWriter({ started: '1' })

  assert.match(await dryRun({ chain: 1338 }), /no running Drover/)
})

test('describeReload joins the two supervisors of systemd, and names the roles of one that it cannot see', async (t) => {
  const { dryRun, supervise } = setUp(t)
  await supervise('except-master')
  assert.match(await dryRun(), /restart nothing\.\nThis user sees no supervisor of: master\.$/)

  await supervise('master')
  const changes = { replica: { stateHistory: 600 }, master: { client: 'reth.ipc' } }
  assert.match(await dryRun(), /restart nothing\.$/)
  assert.match(await dryRun(changes), /time:\n {2}restart master\n {2}restart gateway\+replica$/)
  assert.match(await dryRun(changes, 'master'), /time:\n {2}restart master$/)
})

test('saveProcessList keeps the list of a live supervisor when a second one is started', async (t) => {
  const { path, supervise, changeWriter } = setUp(t)
  await supervise('all')
  changeWriter({ pid: process.ppid, started: '' })

  saveProcessList(path, { machine: 'a', roles: 'all', chainId: '1337', processes: [] })
  assert.notEqual(readProcessLists(path)[0]?.processes.length ?? 0, 0)
})
