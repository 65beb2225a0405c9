/** A fatal error has one form, names the flag of a listener that failed, and is the last line of the output. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { DroverProcess } from '#test/support/drover-process.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-fatal-'))
const server = createServer().listen(0, '127.0.0.1')
await once(server, 'listening')
test.after(() => {
  server.close()
  rmSync(dir, { recursive: true, force: true })
})
const port = String((server.address() as AddressInfo).port)
const taken = `127.0.0.1:${port}`
const genesis = join(dir, 'genesis.json')
writeFileSync(genesis, JSON.stringify(devGenesis(1_700_000_000)))

const ANY = '127.0.0.1:0'
const CLOSED = '127.0.0.1:1'
const store = { genesis, feed: CLOSED, port: '0', listen: ANY }
const ROLES = {
  master: { ...store, client: CLOSED, datadir: join(dir, 'm') },
  replica: { ...store, datadir: join(dir, 'r'), 'rpc-threads': '2' },
  gateway: { replicas: CLOSED, port: '0' },
  dashboard: { gateway: CLOSED, port: '0' },
  'feed serve': { listen: ANY, datadir: join(dir, 'f') },
  'control serve': { 'control-id': '1', listen: ANY, 'control-datadir': join(dir, 'c') },
}

async function lastLineOf(role: keyof typeof ROLES, flags: Record<string, string>) {
  const args = Object.entries({ ...ROLES[role], ...flags }).map(([flag, value]) => `--${flag}=${value}`)
  const { code, output } = await DroverProcess.run(...role.split(' '), ...args)
  assert.notEqual(code, 0, output)
  return output.trimEnd().split('\n').at(-1) ?? ''
}

for (const [role, flag, value] of [
  ['master', 'port', port],
  ['master', 'listen', taken],
  ['replica', 'port', port],
  ['replica', 'listen', taken],
  ['replica', 'listen', `unix:${join(dir, 'missing', 'link')}`],
  ['replica', 'host', '192.0.2.1'],
  ['gateway', 'port', port],
  ['gateway', 'admin-port', port],
  ['gateway', 'listen', taken],
  ['dashboard', 'port', port],
  ['feed serve', 'listen', 'nonsense'],
  ['feed serve', 'listen', '0.0.0.0:0'],
  ['feed serve', 'metrics-port', port],
  ['control serve', 'listen', taken],
  ['control serve', 'control-port', port],
] as const)
  test(`${role} ends with an error that names an unusable --${flag}`, async () => {
    assert.match(
      await lastLineOf(role, { [flag]: value }),
      new RegExp(`^drover: .*--${flag} .*\\[(net|handshake)/[a-z-]+\\]$`),
    )
  })

for (const role of ['master', 'replica'] as const)
  test(`a ${role} logs nothing after one of its threads has failed`, async () => {
    const line = await lastLineOf(role, {
      datadir: join(genesis, 'x'),
      'log-level': 'debug',
      'log-format': 'text',
    })
    assert.match(line, /^drover: .*genesis\.json.* \[\w+\/[a-z-]+\]$/)
  })

for (const [stage, flags, code] of [
  ['parsing options', { port: 'a "b"' }, 'options/invalid'],
  ['starting', { port }, 'net/port-in-use'],
] as const)
  test(`with --log-format json, an error while ${stage} is a log record`, async () => {
    const line = await lastLineOf('gateway', { ...flags, 'log-format': 'json' })
    assert.partialDeepStrictEqual(JSON.parse(line), { level: 'error', code })
  })

test('reportFatal silences a thread that logs without pause, and escapes its message', () => {
  const from = (file: string): string =>
    JSON.stringify(import.meta.resolve(`#service/runtime/output/${file}.ts`))
  const main = join(dir, 'main.mjs')
  const worker = join(dir, 'worker.mjs')
  writeFileSync(
    worker,
    `import { parentPort } from 'node:worker_threads'
    import { loggerFor } from ${from('logging')}
    const log = loggerFor('worker', { logLevel: 'info', logFormat: 'text' })
    log.info('busy')
    parentPort.postMessage('logging')
    for (;;) log.info('busy')`,
  )
  writeFileSync(
    main,
    `import { Worker } from 'node:worker_threads'
    import { reportFatal } from ${from('fatal')}
    const worker = new Worker(${JSON.stringify(worker)}).on('message', () => {
      reportFatal('a\\nb\\u001b')
      reportFatal('again')
      setTimeout(() => worker.terminate(), 100)
    })`,
  )
  const { stderr } = spawnSync(process.execPath, [main], { encoding: 'utf8', maxBuffer: 1 << 28 })
  assert.match(
    stderr.slice(-200),
    /busy.*\ndrover: unexpected error: a\n {2}b\\u001b; [^\n]* \[process\/bug\]\n$/,
  )
})
