import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { Processes } from './processes.ts'

const FILE = `cluster: eu
chain: mainnet
secretFile: secret
machines:
  a: { address: 10.0.0.1, roles: [master, replica, gateway] }
master: { client: geth.ipc }
feed: { embedded: a }
`

test('Processes stops every process that it has started, even after a change has failed', async (t) => {
  const file = parseClusterFile(FILE, { path: '/etc/drover/drover.yaml', environment: {} })
  const [first, second, third] = file.machines[0]?.processes ?? []
  assert.ok(first && second && third)
  const processes = new Processes({ log: silent, args: ['--help'], hooks: () => ({ onLine() {} }) })
  t.after(() => Promise.all(processes.running.map(({ child }) => child.stop())))

  // No process can be spawned with a null byte in an argument.
  await processes.change([first], file)
  await assert.rejects(processes.change([first, second, { ...third, args: ['\0'] }], file))
  const started = processes.running
  await processes.close('SIGKILL')

  assert.deepEqual(
    started.map(({ process, child }) => [process.role, child.isRunning()]),
    [first, second].map(({ role }) => [role, false]),
  )
})
