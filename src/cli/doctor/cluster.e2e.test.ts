/** Each mistake that `drover doctor` should find without a running cluster, on loopback. */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { ownBuild } from '#service/runtime/release.ts'
import type { KafkaCheck } from '#cluster/feed/kafka/check.ts'
import type { Finding } from '#master/profile/findings.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import '#test/support/wasm.ts'
import { checkCluster } from './cluster.ts'
import { type Greeting, handshakeFindings } from './peers.ts'
import { etcdFindings, kafkaFindings } from './services.ts'

const YEAR_MS = 365 * 86_400_000
const scratch = mkdtempDisposableSync(join(tmpdir(), 'drover-doctor-'))
after(() => scratch.remove())
const subnet = `127.${randomInt(1, 255)}.${randomInt(255)}`
const path = join(scratch.path, 'drover.yaml')
delete process.env['DROVER_MIN_FREE_DISK'] // it would override the file
const FILE = `cluster: c
chain: 1337
datadir: data
secretFile: secret
tls: { cert: good.cert, key: good.key, ca: good.ca }
machines:
  a: { address: ${subnet}.1, roles: [master, replica, gateway] }
  b: { address: ${subnet}.2, roles: [master, replica, gateway] }
  c: { address: ${subnet}.3, roles: [replica, gateway] }
feed: { embedded: b }
master: { client: geth.ipc }
minFreeDisk: 0
snapshots: { url: ., trim: false }
`
const write = (name: string, text: string, mode = 0o600): void => {
  writeFileSync(join(scratch.path, name), text)
  chmodSync(join(scratch.path, name), mode)
}
write('secret', 'a secret that is long enough')
write('public', 'a secret that is long enough', 0o644)
write('short', 'short')
for (const [name, years] of Object.entries({ good: 0, other: 0, future: 1, expired: -21, expiring: -19.99 }))
  for (const [part, pem] of Object.entries(
    await createCertificates('c', ['a'], Date.now() + years * YEAR_MS),
  ))
    write(`${name}.${part}`, pem)

const linesOf = (findings: readonly Finding[]): string =>
  findings.map(({ status, topic, text }) => `${status} ${topic}: ${text}`).join('\n')

async function diagnose(text: string): Promise<string> {
  const file = parseClusterFile(text, { path, environment: {} })
  return linesOf(await checkCluster({ file, machine: file.machines[0] }, async () => []))
}

test('doctor passes a cluster that has not started, and says what the built-in feed and store do not survive', async () => {
  const report = await diagnose(FILE)
  assert.doesNotMatch(report, /^failed/m)
  assert.equal(report.match(/^(ok a|unknown [bc])-\w+: not started yet/gm)?.length, 9, report)
  assert.match(report, /^limited file: The feed is on b alone/m)
  assert.match(report, /^ok control: .*While two are down/m)
})

test('doctor finds each mistake that only the machine can show', async () => {
  const mistakes: [from: string, to: string, expected: RegExp][] = [
    ['File: secret', 'File: absent', /^failed files: .*:4: cannot read/m],
    ['File: secret', 'File: short', /^failed peers: .*only 5 characters/m],
    ['File: secret', 'File: public', /^limited files: every user .*public/m],
    ['feed:', 'gateway: { keys: short }\nfeed:', /^failed files: .*short is not JSON/m],
    ['feed:', 'replica: { genesis: short }\nfeed:', /^failed files: .*:10: .*short/m],
    ['datadir: data', 'datadir: secret/data', /^failed disk: cannot write/m],
    ['minFreeDisk: 0', 'minFreeDisk: 900000GB', /^failed disk: .*no blocks are stored/m],
    ['good.ca', 'other.ca', /^failed tls: .*not signed/m],
    ['good.key', 'other.key', /^failed tls: .*does not match/m],
    ['good.', 'future.', /^failed tls: .*clock says/m],
    ['good.', 'expired.', /^failed tls: .*expired/m],
    ['good.', 'expiring.', /^limited tls: .*expires/m],
    ['url: .', 'url: unmounted', /^limited snapshots: .*does not exist/m],
    ['url: .', 'url: secret', /^failed snapshots/m],
    [
      '.1, roles',
      `.1, replica: { advertise: "${subnet}.1:18556" }, roles`,
      /^failed a-replica: its advertised address.*refused/m,
    ],
    ['{ embedded: b }', `{ kafka: ["${subnet}.9:9092"] }`, /^failed feed: no broker responds/m],
    ['feed:', `control: { etcd: ["${subnet}.9:2379"] }\nfeed:`, /^failed control: no member/m],
  ]
  for (const [from, to, expected] of mistakes)
    assert.match(await diagnose(FILE.replaceAll(from, to)), expected)
})

test('doctor checks only the services that the roles of a pod or a machine use', async (t) => {
  const services = `cluster: c
chain: 1337
secretFile: secret
feed: { kafka: ["${subnet}.9:9092"] }
control: { etcd: ["${subnet}.9:2379"] }
master: { client: "ws://${subnet}.9:8546" }
snapshots: { url: secret }
`
  const machines = `machines:
  gateway: { address: ${subnet}.1, roles: [gateway] }
  replica: { address: ${subnet}.2, roles: [replica] }
  master: { address: ${subnet}.3, roles: [master] }
`
  const used = { gateway: ['control'], replica: ['feed', 'snapshots'], master: ['node', 'feed', 'snapshots'] }
  t.after(() => delete process.env['POD_COMPONENT'])
  for (const text of [`${services}join: ["${subnet}.1:8610"]`, services + machines])
    for (const [role, expected] of Object.entries(used)) {
      const file = parseClusterFile(text, { path, environment: {} })
      const machine = file.machines.find(({ name }) => name === role)
      process.env['POD_COMPONENT'] = machine ? 'ignored' : role
      const findings = await checkCluster({ file, machine }, async () => [
        { topic: 'node', status: 'failed', text: '' },
      ])
      const failed = findings.flatMap(({ topic, status }) =>
        status === 'failed' && topic !== 'disk' ? topic : [],
      )
      assert.deepEqual(failed, expected, linesOf(findings))
    }
})

test('doctor blames DNS, and not a broker or a member of etcd, for a name that it cannot resolve', () => {
  const down = { address: 'a:1', error: 'DNS lookup failed (EAI_AGAIN)' }
  const kafka = { brokers: [down], brokerCount: 0, topic: undefined, problem: undefined, warnings: [] }
  for (const [first] of [etcdFindings([down]), kafkaFindings(kafka, { name: 't', listed: ['a:1'] })])
    assert.match(first?.remedy ?? '', /^check the DNS server/)
})

test('doctor tells a port that another program holds from a proxy without a backend', async () => {
  await using stack = new AsyncDisposableStack()
  const listen = (server: Server, host: number, port: number) =>
    once(stack.use(server).listen(port, `${subnet}.${host}`), 'listening')
  await listen(createHttpServer(), 1, 8545)
  await listen(createHttpServer(), 1, 8556)
  await listen(createHttpServer(), 2, 8556)
  await listen(
    createServer((socket) => socket.destroy()),
    3,
    8556,
  )
  const report = await diagnose(FILE)
  assert.match(report, /^failed a-gateway: cannot listen on \S+:8545/m)
  assert.match(report, /^failed a-replica: cannot listen on \S+:8556/m)
  assert.match(report, /^failed b-replica: \S+ is an HTTP port/m)
  assert.match(report, /^unknown c-replica: not started yet/m)
})

test('doctor reports a mistake in the file, and a node that is down, as JSON with exit code 1', async () => {
  const cases = { file: FILE.replace('minFreeDisk', 'minFreeDisc'), node: FILE }
  for (const [topic, text] of Object.entries(cases)) {
    write('drover.yaml', text)
    const { code, output } = await DroverProcess.run('doctor', '--config', path, '--machine', 'a', '--json')
    const { findings } = JSON.parse(output) as { findings: Finding[] }
    assert.deepEqual(
      [code, ...findings.flatMap((one) => (one.status === 'failed' ? one.topic : []))],
      [1, topic],
    )
  }
})

test('handshakeFindings reports another process, release, clock or file, but not a slow handshake', () => {
  const about = { release: ownBuild(), wallMs: 10_000 }
  const judge = (changes: Partial<Greeting>): string => {
    const greeting = { name: 'r', about, betweenMs: [9_990, 10_010], roundTripMs: 1, ...changes } as const
    return linesOf([handshakeFindings({ address: 'b:1', id: 'r', name: 'r' }, greeting, { file: { path } })])
  }
  assert.match(judge({}), /^ok/)
  assert.match(judge({ betweenMs: [9_990, 17_000] }), /^ok/)
  assert.match(judge({ name: 'other' }), /^failed r: b:1 leads to other/)
  assert.match(judge({ about: { ...about, wallMs: 4_000 } }), /^limited.*clock -6.0s; the clocks differ/)
  assert.match(judge({ about: { ...about, wallMs: 16_020 } }), /^limited.*clock \+6.0s; the clocks differ/)
  assert.match(judge({ about: { ...about, release: '0.0.1' } }), /^limited.*release 0.0.1/)
  assert.match(judge({ about: { ...about, fileDigest: 'other' } }), /^limited.*file differs/)
})

test('etcdFindings accepts only three members of one cluster that is compacted', () => {
  const member = (memberId: string, clusterId = 'x') => ({ address: 'e', memberId, clusterId, readMs: 1 })
  const a = member('a')
  const b = member('b')
  assert.doesNotMatch(linesOf(etcdFindings([a, b, member('c')])), /^(failed|limited)/m)
  assert.match(
    linesOf(etcdFindings([a, b, { address: 'e', error: 'down' }])),
    /^limited etcd: e: down$(?!\n)/m,
  )
  assert.match(linesOf(etcdFindings([a, b, member('c', 'y')])), /^failed control: .*different etcd clusters/m)
  for (const isCompacted of [true, false])
    assert.equal(
      /^limited control: .*old revisions/m.test(
        linesOf(etcdFindings([a, b, { ...member('c'), isCompacted }])),
      ),
      !isCompacted,
    )
  assert.match(linesOf(etcdFindings([a, a, a])), /^limited control: .*1 of 3/m)
})

test('kafkaFindings reports too few brokers, wrong settings and an unreachable advertised address', () => {
  const listed = ['k1:1', 'k2:1', 'k3:1']
  const brokers = listed.map((address) => ({ address, roundTripMs: 1 }))
  const judge = (changes: Partial<KafkaCheck>): Finding[] =>
    kafkaFindings(
      { brokers, brokerCount: 3, topic: undefined, problem: undefined, warnings: [], ...changes },
      { name: 't', listed },
    )
  assert.doesNotMatch(linesOf(judge({})), /^(failed|limited)/m)
  assert.match(linesOf(judge({ brokerCount: 1 })), /^limited feed: Kafka reports 1 of 3/m)
  assert.match(linesOf(judge({ problem: 'retention.ms is 1' })), /^failed feed: retention/m)
  const hidden = judge({ brokers: [...brokers, { address: 'localhost:1', error: 'refused' }] })
  assert.match(hidden[3]?.remedy ?? '', /advertised\.listeners/)
})
