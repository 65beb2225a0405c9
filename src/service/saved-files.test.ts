/** Reads each kind of file that users give Drover, in the forms in which people and their editors save it. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after } from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import { readRows } from '#replica/state-sync/import/dump-file.ts'
import { readClusterFile } from './cluster-file/cluster-file.ts'
import { readKeys } from './options/key-file.ts'
import { parseValue } from './options/parse.ts'
import { readChainId } from './runtime/expected-chain.ts'
import { readGenesis } from './runtime/genesis-file.ts'

const BOM = '\ufeff'
const KEY = 'HIDDEN0123456789'
const CLUSTER = `cluster: eu
chain: mainnet
machines:
  a: { address: 127.0.0.1, roles: [master, replica, gateway] }
master:
  client: /geth.ipc
`
const GENESIS = JSON.stringify({
  config: { chainId: 7, homesteadBlock: 0 },
  gasLimit: '0x1000000',
  difficulty: '0x1',
  alloc: {},
})

const dir = mkdtempSync(join(tmpdir(), 'drover-saved-'))
after(() => rmSync(dir, { recursive: true }))

function saved(content: string | Uint8Array): string {
  const path = join(dir, 'file')
  writeFileSync(path, content)
  return path
}

const utf16 = (text: string): Uint8Array => Buffer.from(BOM + text, 'utf16le')

/** Asserts that reading fails with this message, and quotes no secret. */
function assertRefused(read: () => unknown, message: RegExp): void {
  assert.throws(read, (error) => {
    assert.match(messageOf(error), message)
    assert.doesNotMatch(messageOf(error), /HIDDEN/)
    return true
  })
}

test('a cluster file may have a byte order mark, CRLF, capitals and a space before a unit', () => {
  const text = `${BOM}# Zürich’s\u00a0cluster
${CLUSTER}  portableCalls: Off
replica: { trie: True, stateHistory: 200 GB }
snapshots: { url: /mnt/Bob’s, trim: No, every: 12 h }
`
  const { machines } = readClusterFile(saved(text.replaceAll('\n', '\r\n')), {})
  const processes = machines[0]?.processes ?? []
  const textOf = (role: string, flag: string) =>
    processes.find((one) => one.role === role)?.options[flag]?.text

  assert.equal(textOf('master', 'portable-calls'), 'off')
  assert.equal(textOf('replica', 'trie'), 'true')
  assert.deepEqual(
    processes.flatMap(({ args }) => args[0] ?? []),
    ['--interval=43200s'],
    'one job takes snapshots, and none trims',
  )

  const spec = { flag: 'state-history', type: 'horizon', help: '' } as const
  const horizon = parseValue(spec, textOf('replica', 'state-history') ?? '', { name: '', quotesText: true })
  assert.deepEqual(horizon, { kind: 'bytes', bytes: 200e9 })
})

test('a cluster file that is refused gets the line and the cause', () => {
  for (const [content, message] of [
    [CLUSTER.replace('chain: ', 'chain:\u00a0'), /:2: .*a no-break space \(U\+00A0\)/],
    [CLUSTER.replace('master:\n', 'master:\u00a0\n'), /:5: .*a no-break space/],
    [CLUSTER.replace('client: ', 'client:\u00a0'), /:5: .*a no-break space/],
    [CLUSTER.replace('  client', '\u00a0\u00a0client'), /:6: .*a no-break space/],
    [CLUSTER.replace('chain', 'chain\u200b'), /:2: this key has an invisible character \(U\+200B\)/],
    [`${CLUSTER}datadir: /data\u00a0# on the NVMe`, /:7: datadir has a no-break space/],
    [`${CLUSTER}datadir: “/data”`, /:7: datadir has a typographic quote/],
    [Buffer.from(`${CLUSTER}datadir: /zürich`, 'latin1'), /:7: datadir has .* not saved as UTF-8/],
    [utf16(CLUSTER), /it is UTF-16: save it as UTF-8/],
    [`${CLUSTER}  client: /reth.ipc`, /:7: invalid YAML: this key appears twice/],
    [`${CLUSTER}replica:\n  stateHistory: 1,500 GB`, /:8: .*a decimal point/],
    [`${CLUSTER}gateway: { denyMethods: [txpool] }`, /:7: .*did you mean "txpool_\*"/],
    [CLUSTER.replace('/geth.ipc', 'eth.example.invalid/v2/HIDDEN'), /:6: master\.client is not a valid URL/],
    [`${CLUSTER}snapshots: { url: "s3://ID:HIDDEN@backups" }`, /:7: .*AWS_SECRET_ACCESS_KEY/],
    [`${CLUSTER}feed: { kafka: ["user:HIDDEN@k1:9092"] }`, /:7: .*kafkaUser and kafkaPassword/],
    [
      `${CLUSTER}control: { etcd: ["https://root:HIDDEN@e1:2379"] }`,
      /:7: .*ETCDCTL_USER and ETCDCTL_PASSWORD/,
    ],
  ] as const)
    assertRefused(() => readClusterFile(saved(content), {}), message)
})

test('a key file may have a byte order mark and CRLF', () => {
  assert.equal(readKeys(saved(`${BOM}{}`)).size, 0)
  const keys = readKeys(saved(`${BOM}{\r\n"shop": {"key": "${KEY}", "deny": ["debug_*"]}\r\n}\r\n`))
  assert.deepEqual(keys.get('shop')?.deny, ['debug_*'])
})

test('a key file that is refused gets the line and the cause', () => {
  const shop = `{\n"shop": {"key": "${KEY}"`
  for (const [content, message] of [
    [`${shop}},\n}`, /is not JSON: remove the last comma in line 2$/],
    [`${shop}, "deny": [\n"debug_*",\n]}}`, /remove the last comma in line 3$/],
    [`${shop}}\n"b": {}}`, /is not JSON: .*line 3/],
    [`${shop}}}\n\n{}`, /is not JSON: check line 4$/],
    [`{\n"shop": {"key": ${KEY}}}`, /is not JSON: .*line 2/],
    [`${shop}}\n// "old": {}\n}`, /line 3 has a comment$/],
    [`${shop},\n“rate”: 1}}`, /line 3 has a typographic quote/],
    [`${shop}, "deny": ["debug_*"],\n"deny": ["trace_*"]}}`, /has "deny" a second time in line 3/],
    [`${shop}},\n"sh\\u006fp": {"key": "${KEY}2"}}`, /has "shop" a second time in line 3/],
    [`${shop}, "deny": ["txpool"]}}`, /did you mean "txpool_\*"/],
    [`${shop}, "denyMethods": ["txpool"]}}`, /did you mean "txpool_\*"/],
    [utf16('{}'), /it is UTF-16/],
  ] as const)
    assertRefused(() => readKeys(saved(content)), message)
})

test('a genesis or a chain config may have a byte order mark', () => {
  assert.deepEqual(readGenesis(saved(BOM + GENESIS)).header, readGenesis(saved(GENESIS)).header)
  assert.equal(readChainId(saved(`${BOM}{"chainId": 7}`)), 7n)
  assertRefused(() => readGenesis(saved(utf16(GENESIS))), /it is UTF-16/)
})

test('a dump may have a byte order mark', async () => {
  const rowsOf = (bytes: Uint8Array) => {
    const read = async (offset: number, length: number) => bytes.subarray(offset, offset + length)
    return readRows({ name: 'Bytecodes.json', size: bytes.length, read }, 0)
  }
  const text = '[\r\n  ["0x01", {}]\r\n]\r\n'

  assert.deepEqual((await rowsOf(utf8(BOM + text))).rows, [['0x01', {}]])
  await assert.rejects(rowsOf(utf16(text)), /it is UTF-16/)
})
