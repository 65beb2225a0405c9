import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { mkdtempDisposableSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { Ajv } from 'ajv'
import * as fc from 'fast-check'
import { parse } from 'yaml'
import { presetConfig } from '#ethereum/chain/fork/presets.ts'
import { unenforcedWarning } from '#cli/gateway/key-command.ts'
import { maintainCommand } from '#cli/master/maintain.ts'
import { registry } from '#cli/commands.ts'
import { loadCommands, readSources } from '#cli/command.ts'
import { type Environment, environmentName, parseOptions } from '#service/options/parse.ts'
import {
  ACCEPTED_CREDENTIALS,
  credentialVariables,
} from '#service/runtime/credentials/accepted-credentials.ts'
import { securityOf } from '#service/runtime/credentials/kafka.ts'
import { loadJwtSecret, loadSecretFile, resolveTrimSecret } from '#service/runtime/credentials/secret.ts'
import { loadCertificate, loadIdentity } from '#service/runtime/credentials/tls.ts'
import { silent } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import { acceptedName } from './accepted.ts'
import { createCertificates } from './certificates.ts'
import { parseClusterFile } from './cluster-file.ts'
import { renderClusterFile } from '#cli/cluster-file/init.ts'
import { checkInputs, checkMachine } from './inputs.ts'
import { keyOf, ROLES, SECTIONS, TOP_KEYS } from './layout.ts'
import { findMachine, optionsFor } from './machine.ts'
import { renderSchema } from './schema.ts'
import { readsDefaultFile } from '#service/options/flags.ts'

const FILE = `cluster: eu
chain: mainnet
secretFile: secret
tls: { cert: tls/cert.pem, key: tls/key.pem, ca: tls/ca.pem }
machines:
  a: { address: 10.0.0.1, roles: [master, replica, gateway, dashboard] }
  b: { address: b.internal, roles: [master, replica, gateway], master: { client: "ws://127.0.0.1:8546" } }
  c: { address: 10.0.0.3, roles: [replica, gateway], replica: { advertise: "10.0.0.3:18556" } }
feed: { kafka: [k1:9092, k2:9092] }
master: { client: geth.ipc }
replica: { stateHistory: 256 }
gateway: { upstreams: ["\${ARCHIVE}"] }
dashboard: { dashboardTokenFile: token }
snapshots: { url: s3://backups/eu, every: 6h }
`
const ENODE =
  '"enode://79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8@10.0.0.1:30303"'
const commands = await loadCommands(registry)
const read = (text: string, environment: Environment = { ARCHIVE: 'https://archive.example/key' }) =>
  parseClusterFile(text, { path: '/etc/drover/drover.yaml', environment })

function optionsOf(command: string, machine: string | undefined, text = FILE): Record<string, string> {
  const file = read(text)
  const options = optionsFor(command, { file, machine: file.machines.find(({ name }) => name === machine) })
  return Object.fromEntries(Object.entries(options).map(([flag, option]) => [flag, option.text]))
}

function mistakesIn(text: string): string {
  try {
    read(text)
    return ''
  } catch (error) {
    if (!(error instanceof Fault) || error.code !== 'options/config-file') throw error
    return error.message.replaceAll('/etc/drover/drover.yaml:', '')
  }
}

test('the disk floor is low only on a machine that is known to have no node', () => {
  const floors = (text: string, command = 'replica') =>
    ['a', 'c'].map((machine) => optionsOf(command, machine, text)['min-free-disk'])
  for (const command of ['replica', 'snapshot retain'])
    assert.deepEqual(floors(FILE, command), [undefined, `${128 << 20}`])
  assert.deepEqual(floors(FILE.replace('ws://127.0.0.1', 'ws://10.0.0.3')), [undefined, undefined])
  assert.deepEqual(floors(`${FILE}minFreeDisk: 20GiB`), ['20GiB', '20GiB'])
})

test('ids, addresses, seeds, the topic and the control members follow from the machines', () => {
  assert.partialDeepStrictEqual(optionsOf('replica', 'c'), {
    id: 'c-replica',
    datadir: '/var/lib/drover/replica',
    listen: '10.0.0.3:8556',
    advertise: '10.0.0.3:18556',
    host: '127.0.0.1',
    feed: 'kafka://k1:9092,k2:9092/eu',
    chain: '1',
    state: 'sync',
    'state-history': '256',
    snapshots: 's3://backups/eu',
    'secret-file': '/etc/drover/secret',
  })
  assert.partialDeepStrictEqual(optionsOf('gateway', 'b'), {
    host: 'b.internal',
    'admin-host': '127.0.0.1',
    'admin-port': '8611',
    advertise: 'b.internal',
    control: '10.0.0.1:8610,b.internal:8610,10.0.0.3:8610',
    'control-datadir': '/var/lib/drover/control',
    upstreams: 'https://archive.example/key',
  })
  assert.partialDeepStrictEqual(optionsOf('master', 'a'), {
    chain: 'mainnet',
    client: '/etc/drover/geth.ipc',
  })
  assert.equal(optionsOf('master', 'b')['client'], 'ws://127.0.0.1:8546')
  assert.equal(optionsOf('master', 'b')['control'], undefined)
  assert.match(optionsOf('master', 'a')['join'] ?? '', /b\.internal:8610.*10\.0\.0\.3:18556/)
  assert.partialDeepStrictEqual(optionsOf('dashboard', 'a'), {
    host: '10.0.0.1',
    'https-key': '/etc/drover/tls/key.pem',
  })
  assert.equal(optionsOf('dashboard', 'a', FILE.replace(/^dashboard.*/m, ''))['host'], '127.0.0.1')
  const onEtcd = optionsOf('gateway', 'a', `${FILE}control: { etcd: [https://e1:2379, https://e2:2379/] }`)
  assert.deepEqual([onEtcd['control'], onEtcd['control-datadir']], ['etcds://e1:2379,e2:2379/eu', undefined])
})

test("every port listens on its machine's address or on loopback, unless the machine has a host", () => {
  const boundOn = (text: string, name: string): string[] => {
    const { processes = [] } = read(text).machines.find((machine) => machine.name === name) ?? {}
    const hosts = processes.flatMap(({ options }) =>
      Object.entries(options).flatMap(([flag, option]) =>
        /^(listen|(.*-)?host)$/.test(flag) ? option.text.replaceAll(/(?<!:):\d{4}$|[[\]]/g, '') : [],
      ),
    )
    return [...new Set(hosts)].sort()
  }
  const embedded = FILE.replace(/^feed.*/m, 'feed: { embedded: a, trimSecretFile: trim }')
  const withEntry = (keys: string): string => embedded.replace('address: 10.0.0.1', keys)

  assert.deepEqual(boundOn(`${embedded}control: { standalone: 10.0.0.1:8670 }`, 'a'), [
    '10.0.0.1',
    '127.0.0.1',
  ])
  assert.deepEqual(boundOn(FILE, 'b'), ['127.0.0.1', 'b.internal'])
  assert.deepEqual(boundOn(withEntry('address: "fd00::1"'), 'a'), ['127.0.0.1', 'fd00::1'])
  assert.deepEqual(boundOn(withEntry('address: 10.0.0.1, host: "::"'), 'a'), ['127.0.0.1', '::'])

  const behindNat = withEntry('address: 10.0.0.1, host: 0.0.0.0')
  assert.deepEqual(boundOn(behindNat, 'a'), ['0.0.0.0', '127.0.0.1'])
  assert.equal(optionsOf('master', 'a', behindNat)['advertise'], '10.0.0.1')
  assert.equal(optionsOf('maintain', 'a', behindNat)['master'], 'http://127.0.0.1:8640')
  assert.equal(optionsOf('maintain', 'c', behindNat)['master'], 'http://10.0.0.1:8640')
  assert.match(mistakesIn(withEntry('address: 10.0.0.1, host: "a:80"')), /6: machines\.a\.host must be/)

  // A gateway that is opened to callers keeps its internal port private.
  assert.equal(
    optionsOf('gateway', 'a', FILE.replace('gateway: {', 'gateway: { host: 0.0.0.0,'))['listen'],
    '10.0.0.1:8610',
  )
})

test('operator commands get the addresses and credentials of the cluster, on its machines and elsewhere', () => {
  assert.partialDeepStrictEqual(optionsOf('key', undefined), {
    control: optionsOf('gateway', 'a')['control'],
    'tls-ca': '/etc/drover/tls/ca.pem',
  })
  assert.equal(optionsOf('drain', 'c')['datadir'], '/var/lib/drover/replica')
  assert.equal(optionsOf('drain', undefined)['datadir'], undefined)
  assert.equal(optionsOf('status', 'b')['gateway'], 'http://127.0.0.1:8611')
  assert.equal(optionsOf('maintain', 'b')['master'], 'http://b.internal:8640')
  assert.equal(optionsOf('maintain', 'c')['master'], 'http://10.0.0.1:8640')
  assert.equal(optionsOf('switch', 'a')['cluster'], undefined)
  assert.throws(() => optionsOf('master', 'c'), /drover.yaml:8: c runs no master/)
  assert.throws(() => optionsOf('replica', undefined), /set --machine to one of a, b, c/)
})

test('drover maintain takes no lease for the node of another machine', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-maintain-'))
  const path = join(dir.path, 'drover.yaml')
  writeFileSync(
    path,
    `cluster: eu
chain: mainnet
secret: a secret that is long enough
machines:
  a: { address: 127.0.9.1, roles: [master] }
  b: { address: 127.0.9.2, roles: [master] }
  c: { address: 127.0.9.3, roles: [replica, gateway] }
feed: { embedded: c }
master: { client: geth.ipc, port: 1 }
`,
  )
  const maintain = (...args: string[]) =>
    maintainCommand.run(['--config', path, ...args, '--', 'true'], registry)
  await assert.rejects(maintain('--machine=c'), /c runs no master: .* a or b/)
  await assert.rejects(maintain(), /this machine runs no master/)
  await assert.rejects(maintain('--machine=a'), /cannot reach master/)
})

test('drover key names the gateways that would ignore its keys', () => {
  const checked = FILE.replace('gateway: { upstreams', 'gateway: { keys: control, upstreams')
  assert.match(unenforcedWarning(read(FILE)) ?? '', /not checked on a, b, c:/)
  assert.equal(unenforcedWarning(read(checked)), undefined)
  const mixed = checked.replace('replica: { advertise', 'gateway: { keys: keys.json }, replica: { advertise')
  assert.match(unenforcedWarning(read(mixed)) ?? '', /not checked on c:/)
})

test('every process that a machine runs has all its required options, and valid values', () => {
  const embedded = FILE.replace(/^feed.*/m, 'feed: { embedded: c, trimSecretFile: trim }')
  for (const { processes } of [FILE, embedded].flatMap((text) => read(text).machines))
    for (const { command, args, options: file } of processes)
      parseOptions(commands.find(({ name }) => name === command)?.options ?? assert.fail(command), {
        args,
        environment: {},
        file,
      })
  assert.deepEqual(
    read(embedded).machines[2]?.processes.map(({ role }) => role),
    ['snapshot', 'retain', 'gateway', 'replica', 'feed'],
  )
})

test("the snapshot jobs serve metrics beside the replica's port, which nothing else may use", () => {
  const listeners = (text: string) =>
    read(text).machines[0]?.processes.flatMap(({ args }) => args.slice(1).map((arg) => arg.split('=')[1]))
  assert.deepEqual(listeners(FILE), ['127.0.0.1', '8557', '127.0.0.1', '8558'])
  const withReplica = (keys: string): string => FILE.replace('stateHistory: 256', keys)
  assert.deepEqual(listeners(withReplica('host: 0.0.0.0, port: 9000')), [
    '0.0.0.0',
    '9002',
    '0.0.0.0',
    '9003',
  ])
  assert.match(
    mistakesIn(withReplica('host: 10.0.0.1, port: 8542')),
    /the metrics of the retain job of a both use port 8545/,
  )
})

test("every flag of a role has a key in the file, and every key of a role's section is a flag", () => {
  const shared = [TOP_KEYS, SECTIONS.tls, SECTIONS.feed, SECTIONS.control].flatMap((keys) =>
    Object.values(keys).map(({ flag }) => flag),
  )
  for (const role of [...ROLES, 'feed'] as const) {
    const { options } =
      commands.find(({ name }) => name === (role === 'feed' ? 'feed serve' : role)) ?? assert.fail(role)
    const flags = Object.values(options).map(({ flag }) => flag)
    const derived = ['feed', 'control', 'chain', 'control-cache-dir']
    assert.deepEqual(
      flags.filter((flag) => !(keyOf(flag) in SECTIONS[role]) && ![...shared, ...derived].includes(flag)),
      [],
      role,
    )
    if (role !== 'feed')
      assert.deepEqual(
        Object.values(SECTIONS[role]).filter(({ flag }) => !flags.includes(flag)),
        [],
        role,
      )
  }
})

test('a file without machines gives every process the seeds, and leaves ids and addresses to it', () => {
  const text =
    'cluster: eu\nchain: 10\nsecret: 0123456789abcdef\njoin: [members:8610]\nfeed: { embedded: "feed:8650" }\ncontrol: { members: [g0:8610] }'
  const gateway = optionsOf('gateway', undefined, text)
  assert.partialDeepStrictEqual(gateway, { join: 'members:8610', listen: '0.0.0.0:8610', control: 'g0:8610' })
  assert.deepEqual([gateway['id'], gateway['advertise']], [undefined, undefined])
  assert.equal(optionsOf('master', undefined, text)['feed'], 'feed:8650')
})

test('each kind of mistake is reported with its line, whichever machine it concerns', () => {
  const cases: readonly (readonly [string | RegExp, string, RegExp])[] = [
    [
      'stateHistory',
      'stateHistroy',
      /^11: unknown key "stateHistroy" in replica; did you mean "stateHistory"\?$/,
    ],
    ['stateHistory: 256', 'serve: verified', /^11: .*no longer accepts "verified": use all/],
    ['stateHistory', 'state-history', /^11: .*did you mean "stateHistory"/],
    ['stateHistory: 256', 'stateHistory:256', /^11: "stateHistory:" needs a space/],
    [
      'stateHistory: 256',
      'maxLag: 2',
      /^11: "maxLag" does not belong in replica: set it as gateway\.maxLag$/,
    ],
    ['stateHistory: 256', 'secretFile: x', /^11: .*set it at the top level$/],
    ['stateHistory: 256', 'kafkaTls: true', /^11: .*set it as feed\.kafkaTls$/],
    [
      'chain: mainnet',
      'chain: mainnet\nport: 1',
      /^3: "port" does not belong at the top level: set it as master\.port or/,
    ],
    ['256', 'many', /^11: replica\.stateHistory must be a number of blocks/],
    ['256', '[1, 2]', /^11: replica\.stateHistory must be a single value$/],
    ['256', '', /^11: replica\.stateHistory has no value$/],
    ['256', '"${1}"', /^11: .*malformed variable/],
    ['stateHistory: 256', 'blockHistory: some', /^11: replica.blockHistory must be a number of blocks/],
    ['stateHistory: 256', 'trustedProxies: [nowhere]', /^11: trustedProxies/],
    ['stateHistory: 256', 'corsOrigins: ["*"]', /^11: .*gateway\.corsOrigins/],
    ['gateway: { ', 'gateway: { rpcPrefix: rpc, ', /^12: rpcPrefix must be a path that starts with/],
    ['gateway: { ', 'gateway: { corsOrigins: ["https://a/"], ', /^12: corsOrigins has "https:..a.", but/],
    ['{ stateHistory: 256 }', 'yes', /^11: replica must be a mapping/],
    ['"${ARCHIVE}"', '${ARCHIVE}', /^12: invalid YAML: inside brackets, put/],
    ['  c:', '  b:', /^8: invalid YAML: this key appears twice$/],
    ['  c:', '\tc:', /^8: invalid YAML: indent with spaces/],
    ['  c:', '  c d:', /^8: a machine's name must/],
    ['cluster: eu\n', '', /^1: the file needs the key "cluster"$/],
    ['cluster: eu', 'cluster: e.u', /^1: cluster must consist of/],
    ['cluster: eu', 'cluster: ${NAME}', /^1: the variable NAME is not set$/],
    ['mainnet', 'mainet', /^2: chain must be .*did you mean "mainnet"/],
    ['secretFile: secret\n', '', /need a shared secret/],
    [', ca: tls/ca.pem', '', /^4: tls needs cert, key and ca$/],
    ['[replica, gateway]', '[replica, gatway]', /^8: unknown role "gatway"; did you mean "gateway"\?$/],
    ['[replica, gateway]', '[replica, feed]', /^8: unknown role "feed"; it follows from/],
    ['[replica, gateway]', '[gateway]', /^8: c has options for a replica, but not that role$/],
    [/, gateway/g, '', /^5: no machine has the role gateway$/],
    ['address: 10.0.0.3', 'address: 10.0.0.1', /^8: c has the same address as a$/],
    ['address: 10.0.0.3', 'address: 127.0.0.1', /^8: the other machines cannot reach c/],
    ...['0.0.0.0', '10.0.0.3:80', '10.0.0.300', 'http://c'].map(
      (bad) => ['address: 10.0.0.3', `address: "${bad}"`, /^8: machines\.c\.address must be/] as const,
    ),
    ['10.0.0.3:18556', '10.0.0.1:8556', /^8: .* both use the address 10\.0\.0\.1:8556$/],
    ['10.0.0.3:18556', '0.0.0.0', /^8: replica\.advertise must be/],
    [
      'stateHistory: 256',
      'host: 0.0.0.0, port: 8545',
      /11: gateway\.port of a and replica\.port of a both use port 8545 on a/,
    ],
    [
      '127.0.0.1:8546',
      'b.internal:8545',
      /^7: gateway\.port of b and master\.client of b both use port 8545 on b$/,
    ],
    ['stateHistory: 256', 'id: r1', /11: .* both use the id r1/],
    ['stateHistory: 256', 'datadir: /var/lib/drover/master', /both use \/var\/lib\/drover\/master on a/],
    ['master: { client: geth.ipc }', '', /^6: the master on a needs a node/],
    ['kafka: [k1:9092, k2:9092]', 'embedded: d', /^9: feed\.embedded must be one of the machines: a, b, c$/],
    ['kafka: [k1:9092, k2:9092]', 'embedded: a', /^14: trimming the embedded feed needs/],
    ['kafka: [k1:9092, k2:9092]', '', /^9: the cluster needs a feed/],
    ['k2:9092]', 'k2:9092], embedded: a', /^9: feed\.embedded cannot be combined with feed\.kafka$/],
    ['k2:9092]', 'k2:9092], kafkaSasl: plain', /^9: kafkaSasl requires kafkaUser$/],
    ['k2:9092]', 'k2:9092], kafkaSasl: aws-msk-iam', /^9: kafkaSasl: aws-msk-iam requires kafkaTls$/],
    ['k2:9092]', 'k2:9092], kafkaSasl: "oauthbearer:https://idp/token"', /^9: kafkaSasl requires kafkaUser$/],
    [
      'k2:9092]',
      'k2:9092], kafkaSasl: "oauthbearer:file:///token", kafkaUser: u, kafkaPassword: p',
      /^9: kafkaSasl: \S+ takes no kafkaUser$/,
    ],
    ['k2:9092]', 'k2:9092], kafkaUser: me, kafkaSasl: plain', /^9: kafkaUser requires kafkaPassword$/],
    ['k2:9092', 'k2', /^9: each address in feed\.kafka must be HOST:PORT$/],
    [/$/, 'control: { etcd: [http://a:1, https://b:1] }', /^15: control\.etcd must be/],
    [/$/, 'join: [a:1]', /^15: join follows from machines/],
    ['upstreams:', 'httpsCert: a, upstreams:', /^12: httpsCert requires httpsKey$/],
    ['upstreams:', 'maxLag: soon, upstreams:', /^12: maxLag must be/],
    ['upstreams:', 'group: a b, upstreams:', /^12: group must consist of/],
    ['upstreams:', 'controlPort: 8670, upstreams:', /^12: controlPort requires controlTokenFile$/],
    ['stateHistory: 256', 'masters: [nowhere]', /^11: masters: /],
    ['stateHistory: 256', 'stateFrom: ["http://a:1"]', /^11: stateFrom: .* is a URL/],
    ['advertise:', 'serve: index, trie: true, advertise:', /^8: trie cannot be used with serve index/],
    [
      'stateHistory: 256',
      `state: from-replicas, stateSyncEnode: [${ENODE}]`,
      /^11: stateSyncEnode requires state sync/,
    ],
    [
      'client: geth.ipc',
      `client: geth.ipc, stateSyncEnode: [${ENODE}]`,
      /^10: stateSyncEnode requires state sync/,
    ],
    ['dashboardTokenFile: token', 'host: 0.0.0.0', /^13: a dashboard that other machines can reach needs/],
    ['gateway, dashboard]', 'dashboard]', /^6: the dashboard on a cannot reach/],
    ['s3://backups/eu', 'gs://backups', /^14: snapshots\.url must be/],
  ]
  for (const [from, to, expected] of cases) assert.match(mistakesIn(FILE.replace(from, () => to)), expected)
  const ownRules = FILE.replace('mainnet', './a.json').replace(
    /kafka: .*]/,
    'embedded: a, trimSecretFile: trim',
  )
  assert.equal(mistakesIn(ownRules), '')
  assert.match(
    mistakesIn(ownRules.replace('geth.ipc', 'geth.ipc, genesis: a.json')),
    /^10: genesis has the chain's/,
  )
  assert.match(
    mistakesIn(FILE.replace('256', 'x').replace('6h', 'y')),
    /^the cluster file has 2 mistakes:\n11: .*\n14: /,
  )
})

test('a file is rejected for the addresses and combinations with which a role would not start', () => {
  const open = `cluster: eu\nchain: mainnet\nmaster: { client: geth.ipc }\nmachines: { a: { address: 127.0.0.1, roles: [${ROLES}] } }\n`
  const withKey = (section: string, key: string) => FILE.replace(`\n${section}: {`, `$& ${key},`)
  for (const [text, expected] of [
    [withKey('gateway', 'replicas: ["http://a:1"]'), /^12: replicas: .* is a URL/],
    [withKey('gateway', 'masters: [nowhere]'), /^12: masters: /],
    [withKey('master', 'stateFrom: [nowhere]'), /^10: stateFrom: /],
    [withKey('master', 'snapshots: [gossip]'), /^10: snapshots gossip is only valid/],
    [withKey('replica', 'snapshots: ["gs://backups"]'), /^11: snapshots: .* is not a directory/],
    [withKey('replica', 'snapshots: [gossip, "peer:a:8556"]'), /^$/],
    [FILE.replace('s3://backups/eu', 'gossip'), /^14: snapshots\.url must be/],
    [FILE.replace(':18556', ':0'), /^8: replica\.advertise must be/],
    [withKey('feed', 'kafkaCa: ca, kafkaTls: false'), /^9: kafkaCa requires kafkaTls/],
    [withKey('feed', 'kafkaUser: u, kafkaPassword: p, kafkaSasl: none'), /^9: kafkaUser requires kafkaSasl/],
    [`${withKey('gateway', 'controlDatadir: c')}control: { etcd: [e:2379] }`, /^12: controlDatadir cannot/],
    [`${open}replica: { listen: "0.0.0.0:8556" }`, /needs a shared secret/],
    [`${open}replica: { advertise: 10.0.0.1 }`, /needs a shared secret/],
    [`${open}gateway: { controlPort: 8671, controlHost: 0.0.0.0 }`, /requires controlTokenFile/],
    [`${open}gateway: { controlPort: 8671 }`, /^$/],
  ] as const)
    assert.match(mistakesIn(text), expected)
})

test('a variable that is not set fails only the command that uses it, unless a flag replaces its key', () => {
  const file = read(FILE, {})
  const start = (name: string, ...args: string[]) =>
    parseOptions(commands.find((one) => one.name === name)?.options ?? {}, {
      args,
      environment: {},
      file: optionsFor(name, { file, machine: file.machines[0] }),
    })
  start('replica')
  start('gateway', '--upstreams=http://other')
  assert.throws(() => start('gateway'), /drover\.yaml:12: the variable ARCHIVE is not set/)
  assert.equal(optionsOf('replica', 'a', FILE.replace('256', '"${DEPTH:-300}"'))['state-history'], '300')
})

test('no damage to a file crashes the reader or makes it print a secret', async () => {
  const text = FILE.replace('secretFile: secret', 'secret: hunter2-hunter2-hunter2')
    .replace('k2:9092]', 'k2:9092], kafkaSasl: plain, kafkaUser: u, kafkaPassword: hunter2')
    .replace('geth.ipc', '"wss://u:hunter2@node/hunter2"')
  assert.equal(mistakesIn(text), '')
  const near = [...text.matchAll(/hunter2/g)].flatMap(({ index }) =>
    [-2, -1, 0, 3, 7].map((offset) => index + offset),
  )
  const places = fc.oneof(fc.nat(text.length), fc.constantFrom(...near))
  const edit = fc.tuple(places, fc.nat(2), fc.constantFrom(...'"\'{}[],:*&!\\\n\t #|$%@'.split(''), ''))
  await fc.assert(
    fc.property(
      edit,
      ([at, removed, inserted]) =>
        !/hunter2/.test(mistakesIn(text.slice(0, at) + inserted + text.slice(at + removed))),
    ),
    { numRuns: 150 },
  )
})

test('a Kafka topic takes its chain ID from a genesis file or its config, before any command has loaded WebAssembly', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-chain-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const path = join(dir, 'chain.json')
  const config = { ...presetConfig('sepolia'), chainId: 7 }
  const bigints = (_: string, value: unknown) => (typeof value === 'bigint' ? Number(value) : value)
  for (const file of [config, { config, alloc: {} }]) {
    writeFileSync(path, JSON.stringify(file, bigints))
    assert.equal(optionsOf('replica', 'a', FILE.replace('mainnet', path))['chain'], '7')
  }
})

test('a file warns if all masters depend on one node on another machine', () => {
  const warningsWith = (first: string, second: string): string =>
    read(FILE.replace('geth.ipc', first).replace('ws://127.0.0.1:8546', second)).warnings.join()
  assert.match(warningsWith('ws://key@n1:8546', 'ws://n1:8546'), /All masters use the node at n1:8546\./)
  assert.equal(warningsWith('ws://n1:8546', 'ws://n2:8546'), '')
  for (const own of ['geth.ipc', 'ws://localhost:8546']) assert.equal(warningsWith(own, own), '')
})

test('a file warns of API keys exactly if its gateways get no control store', () => {
  const bare = 'cluster: eu\nchain: mainnet\nsecretFile: secret\njoin: [a:8610]\nfeed: { kafka: [k1:9092] }\n'
  const machines = FILE.replace(/^gateway:.*\n/m, '')
  const stores = ['control: { etcd: ["http://e:2379"] }\n', 'control: { members: [c:8670] }\n']
  for (const rest of [bare, ...stores.map((store) => bare + store), machines]) {
    const text = `${rest}gateway: { keys: keys.json }\n`
    const hasStore = 'control' in optionsOf('gateway', rest === machines ? 'a' : undefined, text)
    assert.equal(hasStore, rest !== bare)
    assert.equal(/each gateway allows an API key its whole rate/.test(read(text).warnings.join()), !hasStore)
  }
  assert.deepEqual(read(bare).warnings, [])
})

test('findMachine goes by name, host name, local address and resolved address, and does not guess', async () => {
  const find = async (hostName: string, addresses: string[], text = FILE) =>
    (await findMachine(read(text), undefined, { hostName, addresses, resolve: async () => ['10.0.0.2'] }))
      ?.name
  assert.equal(await find('C.example.com', ['10.0.0.1']), 'c')
  assert.equal(await find('x', ['10.0.0.1']), 'a')
  assert.equal(await find('x', ['10.0.0.2']), 'b')
  assert.equal(await find('x', ['10.0.0.1', '10.0.0.3']), undefined)
  assert.equal(await find('x', ['10.9.9.9']), undefined)
  await assert.rejects(findMachine(read(FILE), 'd'), /no machine "d": its machines are a, b, c/)
})

test('drover init describes three machines in at most 40 lines that the schema accepts', () => {
  const validate = new Ajv({ strict: false }).compile(JSON.parse(renderSchema()))
  const base = {
    cluster: 'eu',
    chain: 'mainnet',
    clientUrl: 'http://127.0.0.1:8545',
    dataPath: '/data',
    snapshots: 's3://b',
  }
  const machines = ['a=10.0.0.1', 'b.internal', 'c=fd00::3']
  for (const more of [
    { kafka: ['k1:9092', 'k2:9092'], etcd: ['e1:2379'] },
    { kafka: [], etcd: [] },
  ]) {
    const text = renderClusterFile({ ...base, machines, ...more })
    assert.ok(text.split('\n').length <= 40)
    assert.equal(/The feed is on a alone/.test(read(text).warnings.join()), more.kafka.length === 0)
    assert.ok(validate(parse(text)), JSON.stringify(validate.errors))
  }
  assert.deepEqual(read(renderClusterFile({ ...base, machines: [], kafka: [], etcd: [] })).warnings, [])
  assert.ok(validate(parse(FILE)))
  for (const [from, to] of [
    ['stateHistory', 'history'],
    ['6h', 'often'],
    ['[replica,', '[reader,'],
  ] as const)
    assert.ok(!validate(parse(FILE.replace(from, to))), to)
})

test('the certificates are valid on a clock that is a day behind, and for more than ten years', async () => {
  const pems = await createCertificates('eu', ['10.0.0.1', 'fd00::3', 'b.internal'])
  const ca = new X509Certificate(pems.ca)
  const cert = new X509Certificate(pems.cert)
  assert.ok(cert.checkIssued(ca) && cert.verify(ca.publicKey) && ca.ca && !cert.ca)
  assert.ok(cert.checkIP('fd00::3') && cert.checkHost('b.internal'))
  for (const { validFromDate, validToDate } of [ca, cert])
    assert.ok(
      +validFromDate < Date.now() - 86_400_000 && validToDate.getFullYear() > new Date().getFullYear() + 10,
    )
})

/** Writes a cluster file with credentials for Kafka and etcd, and returns its path. */
function writeFile(t: test.TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-overrides-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const text = FILE.replace('b.internal', '10.0.0.2').replace(
    'k2:9092] }',
    'k2:9092], kafkaTls: true, kafkaSasl: plain, kafkaUser: u, kafkaPassword: p }\n' +
      'control: { etcd: ["https://e1:2379", "https://e2:2379"], etcdCa: ca.pem }',
  )
  writeFileSync(join(dir, 'drover.yaml'), text)
  return join(dir, 'drover.yaml')
}

/** Returns the file's options for `COMMAND --FLAG=VALUE`, which must be the same with the flag's variable. */
async function fileOptionsOf(line: string, defaultPath: string, more: Environment = {}) {
  const [, name, flag = '', value] = /^(.*) --(.*?)=(.*)$/.exec(line) ?? []
  const command = commands.find((one) => one.name === name) ?? assert.fail(line)
  const fileWith = async (args: string[], variables: Environment) => {
    const environment = { DROVER_MACHINE: 'a', ...more, ...variables }
    return (await readSources(command, { args, environment, defaultPath }, registry)).file
  }
  const file = await fileWith([`--${flag}=${value}`], {})
  assert.deepEqual(await fileWith([], { [environmentName(flag)]: value }), file, line)
  return file
}

test('an overridden address takes the keys that depend on it out of the file', async (t) => {
  const path = writeFile(t)
  const optionsWith = async (line: string) => (await fileOptionsOf(line, path, { DROVER_CONFIG: path })) ?? {}
  for (const [line, dropped] of Object.entries({
    'snapshot create --snapshots=s3://backups/eu': [],
    'snapshot create --snapshots=/mnt/archive': ['keep'],
    'snapshot create --s3-endpoint=http://archive:9000': [],
    'snapshot create --secret=another': ['secret-file'],
    'replica --feed=kafka://k2:9092/eu?generation=2': [],
    'replica --feed=kafka://k3:9092/eu': ['kafka-password', 'kafka-sasl', 'kafka-user'],
    'gateway --control=etcds://e1:2379/us': [],
    'gateway --control=10.0.0.9:8670': ['etcd-ca'],
  })) {
    const all = await optionsWith(line.replace(/--.*/, '--log-level=info'))
    const left = await optionsWith(line)
    assert.deepEqual(
      Object.keys(all)
        .filter((flag) => !(flag in left))
        .sort(),
      dropped,
      line,
    )
  }
})

test('a command reads the default file unless one of its addresses is in another cluster', async (t) => {
  const path = writeFile(t)
  t.mock.method(process.stderr, 'write', () => true)
  for (const [line, isRead] of Object.entries({
    'feed inspect --feed=kafka://k1:9092,k2:9092/eu': true,
    'feed inspect --feed=kafka://k1:9092,k2:9092/us': false,
    'feed inspect --feed=kafka://k1:9092,k2:9092/eu?generation=2': false,
    'feed inspect --feed=127.0.0.1:8650': false,
    'switch --control=etcds://e2:2379/eu': true,
    'switch --control=etcds://e2:2379/us': false,
    'switch --control=etcds://e2:2379': false,
    'switch --control=unix:/control': false,
    'status --join=10.0.0.2:8556': true,
    'status --join=127.0.0.1:8650': true,
    'status --join=10.9.0.2:8556': false,
    'maintain --master=http://localhost:8640': true,
    'maintain --master=:8640': true,
    'maintain --master=http://[::1]:8640': true,
    'maintain --master=b:8640': true,
    'maintain --master=http://10.9.0.2:8640': false,
    'status --master=http://10.0.0.1:8640,http://10.0.0.2:8640': true,
    'feed upgrade --gateway=https://balancer.example': true,
    'compare --gateway=http://localhost:8545': true,
  })) {
    assert.equal((await fileOptionsOf(line, path)) !== undefined, isRead, line)
    assert.ok(await fileOptionsOf(line, path, { DROVER_CONFIG: path }), line)
  }
  // A real run would also check the files that this one names, and save it as accepted.
  const variables = { DROVER_FEED: '10.9.0.1:8650', DROVER_DRY_RUN: 'true' }
  assert.ok(await fileOptionsOf('run --log-level=info', path, variables))
})

test("status does not change the file's cluster when it is given a gateway", async (t) => {
  const status = commands.find(({ name }) => name === 'status') ?? assert.fail()
  const args = ['--config', writeFile(t), '--machine=a', '--gateway=127.0.0.1:1', '--members', '--set=a=1']
  await assert.rejects(status.run(args, registry), /--set requires --join/)
})

test("no command keeps fewer snapshots than the file's keep, however its repository is spelled", async (t) => {
  const path = writeFile(t)
  const keeping = commands.filter(({ options }) => options['keep'] !== undefined)
  assert.deepEqual(keeping.map(({ name }) => name).sort(), [
    'snapshot create',
    'snapshot prune',
    'snapshot retain',
  ])
  for (const keep of [1, 7]) {
    writeFileSync(path, FILE.replace('every: 6h', `keep: ${keep}`))
    for (const { name, options } of keeping) {
      const byDefault = Number(options['keep']?.default ?? Infinity)
      const keptWith = async (flag: string) =>
        Number((await fileOptionsOf(`${name} ${flag}`, path))?.['keep']?.text ?? byDefault)
      assert.equal(await keptWith('--snapshots=s3://backups/eu/'), Math.max(keep, byDefault), name)
      assert.equal(await keptWith('--log-level=info'), keep, name)
    }
  }
})

test("drover doctor takes the master's disk floor", () => {
  const text = FILE.replace('geth.ipc', 'geth.ipc, minFreeDisk: 20GiB')
  assert.equal(optionsOf('doctor', 'a', text)['min-free-disk'], '20GiB')
})

test('each generation has its own feed and stores, and keeps the data of the gateways', () => {
  for (const feed of ['kafka: [k1:9092]', 'embedded: a, trimSecretFile: trim']) {
    const text = FILE.replace('kafka: [k1:9092, k2:9092]', `${feed}, generation: 2`)
    for (const command of ['master', 'replica', 'snapshot create', 'drain']) {
      assert.match(optionsOf(command, 'a', text)['feed'] ?? '', /^[^?]+\?generation=2$/)
      assert.equal(
        optionsOf(command, 'a', text)['datadir'],
        `${optionsOf(command, 'a')['datadir']}/generation-2`,
      )
    }
    assert.equal(optionsOf('gateway', 'a', text)['control-datadir'], '/var/lib/drover/control')
  }
})

test('after any rejected edit, services and commands use the last accepted file, unless they check it', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-accepted-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const path = join(dir, 'drover.yaml')
  const good = `cluster: eu\nchain: mainnet\nmaster: { client: geth.ipc }\nmachines: { a: { address: 127.0.0.1, roles: [${ROLES}] } }\n`
  const textFor = async (name: string, ...more: string[]) => {
    const command = commands.find((one) => one.name === name) ?? assert.fail(name)
    const sources = { args: ['--config', path, ...more], environment: { CACHE_DIRECTORY: dir } }
    return (await readSources(command, sources, registry)).cluster?.file.text
  }
  writeFileSync(join(dir, 'short'), 'a secret that is long enough\nshort')
  writeFileSync(path, good)
  await textFor('run')
  const inputs = [
    'secretFile: missing',
    'secretFile: short',
    `secret: \${UNSET}`,
    'tls: { cert: short, key: short, ca: short }',
  ]
  for (const mistake of [...inputs, '{', 'gateway: { port: 8555 }', 'replcia: {}']) {
    writeFileSync(path, `${good}${mistake}\n`)
    for (const name of ['run', 'feed serve', 'status', ...ROLES])
      assert.equal(await textFor(name), good, `${name}: ${mistake}`)
  }
  await assert.rejects(textFor('run', '--dry-run'), /replcia/)
  const ofChild = { args: ['--config', path], environment: { [acceptedName(path)]: good } }
  assert.equal((await readSources(maintainCommand, ofChild, registry)).cluster?.file.text, good)
  await assert.rejects(textFor('doctor'), /replcia/)
  for (const { name } of commands)
    if (readsDefaultFile(name) && name !== 'doctor') assert.equal(await textFor(name), good, name)
  for (const mistake of [
    'datadir: short',
    'datadir: .\ngateway: { auditLog: short/log }',
    'datadir: .\nreplica: { genesis: short }',
  ]) {
    writeFileSync(path, `${good}${mistake}\n`)
    assert.equal(await textFor('run'), good, mistake)
  }
  writeFileSync(path, `${good.replace('mainnet', './short')}datadir: .\n`)
  assert.equal(await textFor('run'), good, 'a chain file that is not JSON')
  writeFileSync(path, `${good}datadir: .\n`)
  assert.notEqual(await textFor('run'), good)
})

test('replicas that serve nobody take over the snapshot jobs, and some replica must serve', () => {
  const { machines } = read(FILE.replace('{ advertise:', '{ serve: none, advertise:'))
  const takers = machines.filter(({ processes }) => processes.some(({ role }) => role === 'snapshot'))
  assert.deepEqual(
    takers.map(({ name }) => name),
    ['c'],
  )
  assert.throws(() => read(FILE.replace('stateHistory: 256', 'serve: none')), /every replica has serve: none/)
})

test('a reload rejects a file for etcd or Kafka that is not PEM', () => {
  for (const flag of ['etcd-ca', 'etcd-cert', 'etcd-key', 'kafka-ca', 'engine-jwt'])
    assert.throws(() => checkInputs([{ [flag]: { text: import.meta.filename, source: flag } }]), Fault)
})

test('a role restarts with the accepted credentials while one is invalid, and otherwise reads the files', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-credentials-'))
  t.after(() => rmSync(dir, { recursive: true }))
  t.after(() => delete process.env[ACCEPTED_CREDENTIALS])
  const at = (flag: string) => join(dir, flag)
  const { cert, key, ca } = await createCertificates('eu', ['127.0.0.1'])
  const other = await createCertificates('eu', ['127.0.0.1'])
  const files = Object.entries({
    'secret-file': 's'.repeat(16),
    'tls-cert': cert,
    'tls-key': key,
    'tls-ca': ca,
    'engine-jwt': 'ab'.repeat(32),
    'kafka-ca': ca,
  })
  for (const [flag, text] of files) writeFileSync(at(flag), text)
  const load = () => [
    loadSecretFile('secret-file', at('secret-file')),
    loadIdentity({ tlsCertPath: at('tls-cert'), tlsKeyPath: at('tls-key'), tlsCaPath: at('tls-ca') }),
    loadCertificate(at('tls-cert'), at('tls-key')),
    loadJwtSecret(at('engine-jwt')),
    securityOf({
      kafkaTls: true,
      kafkaPemPaths: [at('kafka-ca')],
      kafkaSasl: 'none',
      kafkaUser: undefined,
      kafkaPassword: undefined,
    }),
  ]
  const accepted = load()
  const variables = () => credentialVariables(silent, (path) => path.startsWith(dir))
  for (const [flag, text] of files) {
    delete process.env[ACCEPTED_CREDENTIALS]
    assert.deepEqual(variables(), {})
    writeFileSync(at(flag), flag === 'tls-key' ? other.key : 'invalid')
    assert.throws(load, Fault)
    Object.assign(process.env, variables())
    assert.equal(JSON.parse(process.env[ACCEPTED_CREDENTIALS] ?? '')[at(flag)], text)
    assert.deepEqual(load(), accepted, flag)
    writeFileSync(at(flag), text)
  }
  writeFileSync(at('secret-file'), 'n'.repeat(16))
  assert.equal(load()[0], 'n'.repeat(16))
  writeFileSync(at('secret-file'), 'invalid')
  assert.equal(load()[0], 'n'.repeat(16), 'a superseded secret does not return')
})

test('a reload rejects the secrets with which a role would not start, and keeps the accepted ones', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-secrets-'))
  t.after(() => rmSync(dir, { recursive: true }))
  t.after(() => delete process.env[ACCEPTED_CREDENTIALS])
  const secretOf = (name: string) => name.repeat(4)
  for (const name of ['main', 'trim', 'token']) writeFileSync(join(dir, name), secretOf(name))
  writeFileSync(join(dir, 'rotating'), `${secretOf('main')}\n${secretOf('trim')}`)
  const good = `secretFile: main
feed: { trimSecretFile: trim }
gateway: { controlTokenFile: token }
cluster: eu
chain: mainnet
master: { client: geth.ipc }
machines: { a: { address: 127.0.0.1, roles: [${ROLES}] } }`
  const check = (text: string) => {
    const file = parseClusterFile(text, { path: join(dir, 'drover.yaml'), environment: {} })
    checkMachine({ file, machine: file.machines[0] })
  }
  for (const [from, to, message] of [
    ['File: trim', 'File: main', /^\S+:2: .*must differ/],
    ['File: trim', `: ${secretOf('main')}`, /^\S+:2: .*must differ/],
    ['File: main', 'File: rotating', /^\S+:2: .*must differ/],
    ['File: token', 'File: main', /^\S+:3: .*must differ/],
    ['File: main', `: ${secretOf('token')}`, /^\S+:3: .*must differ/],
    ['File: main', ': short', /^\S+:1: .*only 5 characters/],
    ['File: trim', ': short', /^\S+:2: .*only 5 characters/],
    ['File: trim', `File: trim, trimSecret: ${secretOf('trim')}`, /^\S+:2: .*mutually exclusive/],
  ] as const)
    assert.throws(() => check(good.replace(from, to)), { code: 'options/config-file', message }, to)
  check(good)
  writeFileSync(join(dir, 'trim'), secretOf('main'))
  assert.throws(() => check(good), /must differ/)
  Object.assign(
    process.env,
    credentialVariables(silent, (path) => path.startsWith(dir)),
  )
  assert.equal(resolveTrimSecret({ trimSecretPath: join(dir, 'trim') }, secretOf('main')), secretOf('trim'))
})

test('renderClusterFile preserves dollar signs', () => {
  const clientUrl = 'ws://user:a$$b$c$$$@127.0.0.1:8546/${'
  const base = { cluster: 'eu', chain: 'mainnet', dataPath: '/data', snapshots: undefined }
  const { machines } = read(renderClusterFile({ ...base, clientUrl, machines: [], kafka: [], etcd: [] }))
  const master = machines[0]?.processes.find(({ role }) => role === 'master')
  assert.equal(master?.options['client']?.text, clientUrl)
})

test('a file with two gateways warns unless it survives the loss of either machine', () => {
  const two = FILE.replace(/^  c: .*\n/m, '')
    .replace(/^feed: .*\n/m, '')
    .replace(/^(gateway|snapshots): .*\n/gm, '')
  for (const [feed, consistency, expected] of [
    ['b', 'strict', /has one voter.*two-machines\.md/],
    ['a', 'session', /a has both the feed and the control store's only voter.*feed\.embedded to b\./],
    ['b', 'session', /^$/],
  ] as const) {
    const { warnings } = read(`${two}feed: { embedded: ${feed} }\ngateway: { consistency: ${consistency} }\n`)
    assert.match(warnings.filter((one) => one.includes('voter')).join(), expected)
  }
})
