import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { loadCommands } from '#cli/command.ts'
import { registry } from '#cli/commands.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { fingerprintOf, mayFinishRun } from './changes.ts'

const FILE = `cluster: eu
chain: mainnet
secretFile: secret
minFreeDisk: 1GiB
maxResponseSize: 100MB
logLevel: info
tls: { cert: cert, key: key, ca: ca }
machines:
  a: { address: 10.0.0.1, roles: [master, replica, gateway, dashboard] }
  b: { address: 10.0.0.2, roles: [replica] }
  c: { address: 10.0.0.3, roles: [replica] }
master: { client: geth.ipc }
snapshots: { url: /mnt, every: 6h, keep: 3, trim: true, retentionTime: 1d, dutyCycle: 50, trie: true }
`
const FEEDS = [
  'feed: { embedded: a, trimSecretFile: trim }\n',
  'feed: { kafka: [k1:9092], kafkaTls: true, acceptHistoryLoss: true }\n',
]
const CONTROLS = [
  '',
  'control: { etcd: [https://e1:2379], etcdCa: ca }',
  'control: { standalone: 10.0.0.1:8670 }',
]

const read = (text: string) => parseClusterFile(text, { path: '/etc/drover/drover.yaml', environment: {} })

test('fingerprintOf covers exactly the options that a process uses, apart from the seeds', async () => {
  const commands = await loadCommands(registry)
  const files = FEEDS.flatMap((feed) => CONTROLS.map((control) => read(FILE + feed + control)))
  const wrong = new Set<string>()
  for (const process of files.flatMap(({ machines }) => machines[0]?.processes ?? [])) {
    const specs = Object.values(commands.find(({ name }) => name === process.command)?.options ?? {})
    for (const [flag, option] of Object.entries(process.options)) {
      const options = { ...process.options, [flag]: { ...option, text: 'changed' } }
      const restarts = fingerprintOf({ ...process, options }) !== fingerprintOf(process)
      const isIdle = flag === 'join' || (flag.startsWith('etcd-') && !process.options['control'])
      if (restarts !== (!isIdle && specs.some((spec) => spec.flag === flag)))
        wrong.add(`${flag} ${restarts ? 'restarts' : 'does not restart'} ${process.role}`)
    }
  }
  assert.equal([...wrong].join(', '), '')
})

test('fingerprintOf ignores the options that a process follows by itself', () => {
  const fingerprints = (text: string) => read(text + FEEDS[0]).machines[0]?.processes.map(fingerprintOf)
  const changed = FILE.replace(
    'geth.ipc }',
    'geth.ipc, portableCalls: off }\ngateway: { preferNode: [eth_call], skipSelfCheck: [eth_getLogs] }',
  )
  assert.deepEqual(fingerprints(changed), fingerprints(FILE))
})

test('fingerprintOf covers each file of kafkaCa, beside the cluster file', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-changes-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const text = `${FILE}feed: { kafka: [k1:9092], kafkaTls: true, kafkaCa: [ca.pem, service.cert] }\n`
  const [master] =
    parseClusterFile(text, { path: join(dir, 'drover.yaml'), environment: {} }).machines[0]?.processes ?? []
  assert.ok(master)

  const before = fingerprintOf(master)
  writeFileSync(join(dir, 'service.cert'), 'renewed')
  assert.notEqual(fingerprintOf(master), before)
})

test('mayFinishRun interrupts a run only to change where it works, its pace, or what it deletes', () => {
  const text = FILE + FEEDS[1]
  const jobs = read(text).machines[2]?.processes.filter(({ role }) => role !== 'replica') ?? []
  for (const [from, to, interrupted] of [
    ['machines:', 'machines:\n  first: { address: 10.0.0.9, roles: [replica, gateway] }', ''],
    ['k1:9092', 'k1:9092, k2:9092', ''],
    ['secretFile: secret', 'secretFile: next', ''],
    ['logLevel: info', 'logLevel: debug', ''],
    ['every: 6h', 'every: 3d', ''],
    ['dutyCycle: 50', 'dutyCycle: 90', 'snapshot'],
    ['trim: true', 'trim: false', 'retain'],
    ['retentionTime: 1d', 'retentionTime: 2d', 'retain'],
    ['keep: 3', 'keep: 9', 'snapshot,retain'],
    ['/mnt', '/srv', 'snapshot,retain'],
    [/^snapshots:.*/m, '', 'snapshot,retain'],
  ] as const) {
    const file = read(text.replace(from, to))
    assert.equal(jobs.flatMap((job) => (mayFinishRun(job, file) ? [] : job.role)).join(), interrupted, to)
  }
})
