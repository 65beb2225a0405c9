import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { parseOptions, type OptionSources } from './parse.ts'
import { formatValue } from './format.ts'
import { parseHorizon } from '#base/lib/units.ts'

const table = {
  port: { flag: 'port', type: 'integer', default: '8545', min: 1, max: 65_535, help: 'where to listen' },
  blockTimeMs: { flag: 'block-time', type: 'duration', default: '1s', help: 'time between blocks' },
  data: { flag: 'datadir', type: 'text', help: 'a folder' },
  masters: { flag: 'masters', type: 'list', help: 'addresses' },
  verify: {
    flag: 'verify',
    type: 'choice',
    choices: ['digest', 'strict'],
    default: 'digest',
    help: 'how much to check',
  },
  quiet: { flag: 'quiet', type: 'switch', help: 'say less' },
  cacheBytes: { flag: 'cache', type: 'bytes', default: '64MiB', help: 'memory for answers' },
} as const satisfies OptionTable

const parse = (sources: Partial<OptionSources>) =>
  parseOptions(table, { args: [], environment: {}, ...sources })
const faultOf = (act: () => unknown): Fault => {
  try {
    act()
  } catch (error) {
    if (error instanceof Fault) return error
    throw error
  }
  throw new Error('nothing was thrown')
}

test('parseOptions prefers a flag to the environment, that to the file, and that to the default', () => {
  const file = {
    port: { text: '1', source: '' },
    'block-time': { text: '3s', source: '' },
    datadir: { text: 'c', source: '' },
  }
  const environment = { DROVER_PORT: '2', DROVER_BLOCK_TIME: '250ms' }
  const { values, origins } = parse({ args: ['--port', '3'], environment, file })
  assert.equal(values.port, 3)
  assert.equal(values.blockTimeMs, 250)
  assert.equal(values.data, 'c')
  assert.equal(values.cacheBytes, 67_108_864)
  assert.deepEqual(
    [origins.port, origins.blockTimeMs, origins.data, origins.cacheBytes, origins.masters],
    ['flag', 'environment', 'cluster file', 'default', 'absent'],
  )
})

test('parseOptions accepts comma-separated or repeated lists, and switches without a value', () => {
  const { values, operands } = parse({ args: ['--masters', 'a,b', '--masters=c', '--quiet', 'operand'] })
  assert.deepEqual(values.masters, ['a', 'b', 'c'])
  assert.equal(values.quiet, true)
  assert.deepEqual(operands, ['operand'])
  const after = parse({ args: ['--quiet', '--', 'geth', '--quiet', '--no-such'] })
  assert.deepEqual(after.operands, ['geth', '--quiet', '--no-such'])
})

test('--no-NAME overrides a switch that the environment sets', () => {
  const environment = { DROVER_QUIET: 'true' }
  assert.equal(parse({ environment }).values.quiet, true)
  assert.equal(parse({ args: ['--no-quiet'], environment }).values.quiet, false)
})

test('parseOptions suggests a name for an unknown flag, without quoting its value', () => {
  for (const args of [['--prot', 'SECRET'], ['--prot=SECRET']]) {
    const { code, message } = faultOf(() => parse({ args }))
    assert.deepEqual([code, message], ['options/unknown', "unknown option '--prot'; did you mean --port?"])
  }
})

test('parseOptions names the valid values when it rejects one', () => {
  const cases: [string[], RegExp][] = [
    [['--port', 'x'], /whole number/],
    [['--port', '0'], /at least 1/],
    [['--port', '70000'], /at most 65535/],
    [['--block-time', '5'], /250ms/],
    [['--cache', '1XB'], /64MB/],
    [['--verify', 'no'], /digest, strict/],
    [['--quiet=maybe'], /--quiet or --no-quiet/],
    [['--port'], /--port.*argument missing/],
    [['--port', '1', '--port', '2'], /twice/],
  ]
  for (const [args, message] of cases) assert.match(faultOf(() => parse({ args })).message, message)
})

test('parseOptions explains how to set a missing required option', () => {
  const needed = {
    client: { flag: 'client', type: 'text', required: true, help: 'the node' },
  } as const
  const fault = faultOf(() => parseOptions(needed, { args: [], environment: {} }))
  assert.equal(fault.code, 'options/missing')
  assert.match(fault.message, /--client .*DROVER_CLIENT/)
})

test('parseOptions rejects a malformed URL, also in a list, without showing its key', () => {
  const urls = {
    client: { flag: 'client', type: 'text', address: 'client', secret: 'url', help: '' },
    upstreams: { flag: 'upstreams', type: 'list', address: 'json-rpc', secret: 'url', help: '' },
  } as const satisfies OptionTable
  const read = (...args: string[]) => parseOptions(urls, { args, environment: {} }).values
  for (const args of [
    ['--client', 'ws://node:99999/KEY'],
    ['--upstreams', 'https://a/KEY, https://user:KEY@[b/KEY'],
  ]) {
    const { code, message } = faultOf(() => read(...args))
    assert.equal(code, 'options/invalid')
    assert.match(message, /is not a valid URL/)
    assert.doesNotMatch(message, /KEY/)
  }
  assert.equal(read('--client', 'ipc:/run/geth.ipc').client, 'ipc:/run/geth.ipc')
  assert.equal(read('--upstreams', 'https://a/KEY, http://[::1]:8545').upstreams?.length, 2)
})

test('parseOptions states the bounds of durations and sizes with their units', () => {
  const bounded = {
    waitMs: { flag: 'wait', type: 'duration', min: 50, help: 'Wait' },
    sizeBytes: { flag: 'size', type: 'bytes', max: 2048, help: 'Size' },
    history: { flag: 'history', type: 'horizon', min: 128, help: 'History' },
  } as const satisfies OptionTable
  const parseFlags = (...args: string[]) => parseOptions(bounded, { args, environment: {} })
  assert.throws(() => parseFlags('--wait', '0s'), /at least 50ms, not "0s"/)
  assert.throws(() => parseFlags('--size', '1MiB'), /at most 2KiB, not "1MiB"/)
  assert.throws(() => parseFlags('--history', '16'), /at least 128, not "16"/)
  assert.throws(() => parseFlags('--history', '16,1GB'), /at least 128, not "16,1GB"/)
})

test('parseOptions refuses a duration that would delete data if it was meant as months', () => {
  const table = {
    history: { flag: 'history', type: 'horizon', help: 'History' },
    ageMs: { flag: 'age', type: 'duration', isRetention: true, help: 'Age' },
  } as const satisfies OptionTable
  const parseFlags = (...args: string[]) => parseOptions(table, { args, environment: {} }).values

  for (const text of ['6m', '59m,1GB', '30s'])
    assert.throws(() => parseFlags('--history', text), /at least 1h/)
  assert.throws(() => parseFlags('--age', '6m'), /minutes and not months/)
  assert.deepEqual(parseFlags('--history', '60m', '--age', '360s'), {
    history: { kind: 'time', seconds: 3_600 },
    ageMs: 360_000,
  })
})

test('a history limit is one bound, or blocks or a duration with a size, and its display is a valid value', () => {
  assert.deepEqual(parseHorizon('10000,16GB'), { kind: 'blocks', blocks: 10_000, bytes: 16e9 })
  assert.deepEqual(parseHorizon('1GiB, 2h'), { kind: 'time', seconds: 7_200, bytes: 2 ** 30 })
  for (const text of ['128,', '128,256', '128,1d', 'all,1GB', '1GB,2GB', '128,1GB,1d'])
    assert.equal(parseHorizon(text), undefined, text)
  const spec = { flag: 'history', type: 'horizon', help: 'History' } as const
  for (const text of ['all', '128', '30d', '1500MB', '10000,16GB', '1.5s,1234567B', '1d,3GiB'])
    assert.deepEqual(parseHorizon(formatValue(spec, parseHorizon(text))), parseHorizon(text), text)
})
