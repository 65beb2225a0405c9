import assert from 'node:assert/strict'
import { homedir } from 'node:os'
import test from 'node:test'
import { registry } from '#cli/commands.ts'
import { loadCommands } from '#cli/command.ts'
import { PORTS } from '#base/io/net/ports.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import { messageOf } from '#base/lib/fault.ts'
import { titleOf } from '#service/runtime/lifecycle/process-title.ts'
import { formatValue } from './format.ts'
import { parseOptions } from './parse.ts'

const commands = await loadCommands(registry)
const options = commands.flatMap(({ name, options }) =>
  Object.values(options).map((spec) => ({ name, spec })),
)
const listenFlags: readonly string[] = Object.values(PORTS).flatMap(({ flags }) => flags)

function parse(spec: OptionSpec, text: string): string {
  return String(parseOptions({ spec }, { args: [`--${spec.flag}=${text}`], environment: {} }).values.spec)
}

test('every address option declares what it connects to, or configures a known listener', () => {
  // These name the node's devp2p port, where a probe would use up geth's allowance of inbound dials.
  const unchecked = ['state-sync-enode']
  const unknown = options
    .filter(({ name }) => name !== 'init') // it only writes its addresses into a file
    .filter(({ spec }) => /url|address|host/i.test(spec.value ?? '') && spec.address === undefined)
    .filter(({ spec }) => ![...listenFlags, 'advertise', ...unchecked].includes(spec.flag))
  assert.deepEqual(
    unknown.map(({ name, spec }) => `${name} --${spec.flag}`),
    [],
  )
})

test('the flags that messages name for each kind of port are options of the command that opens it', () => {
  const owners: Record<keyof typeof PORTS, readonly string[]> = {
    feed: ['feed serve'],
    link: ['master', 'replica'],
    gossip: ['master', 'replica', 'gateway', 'feed serve', 'control serve', 'dashboard'],
    status: ['master', 'replica', 'gateway', 'feed serve', 'control serve', 'dashboard'],
    control: ['control serve', 'gateway'],
    group: ['gateway'],
    master: ['master'],
    replica: ['replica'],
    gateway: ['gateway'],
    'gateway-admin': ['gateway'],
    dashboard: ['dashboard'],
    'control-http': ['control serve', 'gateway'],
    metrics: ['feed serve', 'snapshot create', 'snapshot retain'],
  }
  for (const [kind, { flags }] of Object.entries(PORTS))
    for (const owner of owners[kind as keyof typeof PORTS])
      for (const flag of flags)
        assert.ok(
          options.some(({ name, spec }) => name === owner && spec.flag === flag),
          `${owner} --${flag}`,
        )
})

test('every option that takes a URL accepts HOST:PORT, and rejects other schemes by its flag', () => {
  const urlOptions = options.filter(({ spec }) => /url/i.test(spec.value ?? '') && spec.address !== undefined)
  assert.ok(urlOptions.length > 20)
  for (const { spec } of urlOptions) {
    for (const [text, url] of [
      ['localhost:8545', 'http://localhost:8545'],
      ['10.0.0.1:8545/path', 'http://10.0.0.1:8545/path'],
      ['[::1]:8545', 'http://[::1]:8545'],
      [':8545', 'http://127.0.0.1:8545'],
      ['node.example:443/key', `https://node.example:443/key`],
      ['HTTPS://node.example', 'https://node.example'],
    ] as const)
      assert.equal(parse(spec, text), url, `--${spec.flag} ${text}`)
    for (const text of ['ftp://node:21', 'node:99999', 'http://'])
      assert.throws(() => parse(spec, text), {
        code: 'options/invalid',
        message: new RegExp(`^--${spec.flag} .*HOST:PORT`),
      })
  }
})

test('every option for a node accepts the path of its socket', () => {
  const clientOptions = options.filter(({ spec }) => spec.address?.startsWith('client'))
  for (const command of ['dev', 'master']) assert.ok(clientOptions.some(({ name }) => name === command))
  for (const { spec } of clientOptions)
    for (const [text, url] of [
      ['/data/geth.ipc', 'ipc:/data/geth.ipc'],
      ['geth.ipc', 'ipc:geth.ipc'],
      ['./a:1/geth.ipc', 'ipc:./a:1/geth.ipc'],
      ['~/geth.ipc', `ipc:${homedir()}/geth.ipc`],
      ['ipc:~/geth.ipc', `ipc:${homedir()}/geth.ipc`],
      ['ipc:///data/geth.ipc', 'ipc:/data/geth.ipc'],
      ['unix:/data/geth.ipc', 'ipc:/data/geth.ipc'],
    ] as const)
      assert.equal(parse(spec, text), url)
})

test('a provider URL with neither scheme nor port is rejected without showing its key', () => {
  const spec = { flag: 'upstreams', type: 'list', address: 'json-rpc', secret: 'url', help: '' } as const
  assert.throws(() => parse(spec, 'node.example/KEY'), { message: /^(?!.*KEY).*not a valid URL/ })
})

test("a node's address with a password but no scheme is rejected without showing it", () => {
  const spec = { flag: 'client', type: 'text', address: 'client', secret: 'url', help: '' } as const
  assert.throws(() => parse(spec, 'user:KEY@node:8545'), { message: /^(?!.*KEY).*not a valid URL/ })
})

test("a node's address that begins like a host name is no path, and is not shown", () => {
  for (const { spec } of options.filter((one) => one.spec.address === 'client')) {
    for (const text of [
      'eth.example.invalid/v2/KEY',
      'eth.example.invalid?key=KEY',
      'eth.example.invalid:443?key=KEY',
      '//eth.example.invalid/KEY',
      'https//eth.example.invalid/KEY',
      'wss:/eth.example.invalid/KEY',
      '"https://eth.example.invalid/KEY"',
    ])
      assert.throws(() => parse(spec, text), { message: /^(?!.*KEY).*not a valid URL/ }, text)

    for (const path of ['node.data/geth.ipc', './node.data/socket', 'data/socket', '.ethereum/socket'])
      assert.equal(parse(spec, path), `ipc:${path}`)
  }
})

test('no address option shows the credentials in its value, whether it takes them or not', () => {
  const addressed = options.filter(
    ({ spec }) => spec.address !== undefined || /^(kafka|etcd|snapshots)$/.test(spec.flag),
  )
  for (const { name, spec } of addressed)
    for (const scheme of ['kafka://', 's3://', 'etcd://', 'https://', 'wss://', 'peer:', ''])
      for (const rest of ['user:HIDDEN@host:1/a', 'user:a/HIDDEN@host:1/a']) {
        let shown: string
        try {
          shown = formatValue(spec, parse(spec, scheme + rest))
        } catch (error) {
          shown = messageOf(error)
        }
        assert.doesNotMatch(shown, /HIDDEN/, `${name} --${spec.flag}`)
      }
})

test('an address that takes no credentials names the options that do', () => {
  const specOf = (flag: string): OptionSpec =>
    options.find(({ spec }) => spec.flag === flag)?.spec ?? assert.fail(flag)

  for (const [flag, text, message] of [
    ['feed', 'kafka://user:PASSWORD@k1:9092/eu', /--kafka-password$/],
    ['feed', 'kafka://k1:9092/eu?password=PASSWORD', /--kafka-password$/],
    ['snapshots', 's3://ID:KEY@backups/eu', /AWS_SECRET_ACCESS_KEY$/],
    ['s3-endpoint', 'https://ID:KEY@minio:9000', /AWS_SECRET_ACCESS_KEY$/],
    ['control', 'etcd://root:PASSWORD@e1:2379/eu', /ETCDCTL_PASSWORD$/],
    ['join', 'a:1,user:PASSWORD@b:1', /--secret-file$/],
  ] as const)
    assert.throws(() => parse(specOf(flag), text), { code: 'options/invalid', message }, text)

  for (const [flag, text] of [
    ['feed', 'kafka://k1:9092,k2:9092/eu?generation=2'],
    ['feed', 'unix:/run/user@1000/feed.sock'],
    ['snapshots', 's3://backups/eu@2,/mnt/a@b'],
    ['upstreams', 'https://user:PASSWORD@archive.example/KEY'],
  ] as const)
    assert.equal(parse(specOf(flag), text), text)
})

test('the title of a process shows no value that an option declares as secret', () => {
  const urls = [
    'https://a.example/HIDDEN',
    'wss://u:HIDDEN@a',
    'a.example/HIDDEN',
    'a:443/HIDDEN',
    's3://u:a/HIDDEN@b',
  ]
  for (const { spec } of options.filter((one) => one.spec.secret !== undefined))
    for (const value of spec.secret === 'value' ? ['HIDDEN'] : [...urls, urls.slice(0, 4).join()])
      for (const args of [[`--${spec.flag}`, value], [`--${spec.flag}=${value}`]])
        assert.doesNotMatch(titleOf(args), /HIDDEN/)

  const plain = ['replica', '--secret-file', '/etc/secret', '--join=a:1,b:2', '--listen', 'unix:/run/r1.sock']
  assert.equal(titleOf(plain), `drover ${plain.join(' ')}`)
})
