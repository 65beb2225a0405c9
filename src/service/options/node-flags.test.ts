/** An option that stands for a flag of the node accepts the values of that flag (docs/reference/proxies.md). */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import type { OptionSpec } from '#base/lib/options.ts'
import { gateOptions } from '#ethereum/rpc/server/gate.ts'
import { rpcSettingsOptions, TIMEOUT_MS_MAX } from '#ethereum/rpc/server/settings.ts'
import { routeOptions } from '#gateway/forward/options.ts'
import { formatValue } from './format.ts'
import { parseValue } from './parse.ts'

const HIGHEST = Number.MAX_SAFE_INTEGER
const UINT64_MAX = '18446744073709551615'
/** The values of an option for which 0 means no limit. */
const COUNTS = { 0: 0, 1: 1, 600000000: 600_000_000, max: 0, [UINT64_MAX]: 0 }

const VALUES: Record<string, Record<string, number>> = {
  'rpc-gas-cap': COUNTS,
  'rpc-evm-timeout': {
    0: TIMEOUT_MS_MAX,
    '0s': TIMEOUT_MS_MAX,
    '5ms': 5,
    '1m30s': 90_000,
    '1h0m0s': 3_600_000,
  },
  'batch-request-limit': COUNTS,
  'batch-response-max-size': { 0: HIGHEST, 100: 100, 100000000: 100_000_000, max: HIGHEST },
  'log-query-limit': COUNTS,
  'max-blocks-per-filter': COUNTS,
  'max-logs-per-response': COUNTS,
  'max-trace-filter-blocks': { 0: 0, 100: 100, [UINT64_MAX]: HIGHEST },
  'max-fee-history-blocks': { 0: 1, 1000000: 1_000_000 },
  'max-request-size': { 0: 5 * 2 ** 20, '128MiB': 128 * 2 ** 20, max: HIGHEST },
  'request-timeout': { 0: 30_000, '10m0s': 600_000, '24h': 86_400_000 },
  'txsync-default-timeout': { 0: 0, '2m0s': 120_000 },
  'txsync-max-timeout': { 0: 0, '1h': 3_600_000 },
}

const SPECS: readonly OptionSpec[] = Object.values({ ...rpcSettingsOptions, ...gateOptions, ...routeOptions })
const specOf = (flag: string) => SPECS.find((spec) => spec.flag === flag) as OptionSpec
const parse = (flag: string, text: string) => parseValue(specOf(flag), text, { name: flag, quotesText: true })

for (const [flag, values] of Object.entries(VALUES))
  test(`--${flag} accepts the values of the node's flag, and what it shows for them`, () => {
    for (const [text, value] of Object.entries(values)) {
      assert.equal(parse(flag, text), value, text)
      assert.equal(parse(flag, formatValue(specOf(flag), value).replaceAll(/[ ,]/g, '')), value, text)
    }
  })

test('a value without a unit, or with a stray part, is still refused', () => {
  for (const text of ['30', '1m30', '1m 30s', 's', '', '-1s', 'max'])
    assert.throws(() => parse('request-timeout', text), /must be a duration/, text)
  assert.throws(() => parse('max-request-size', '15'), /at least 1KiB/)
  assert.throws(() => parse('max-in-flight-per-caller', 'max'), /a whole number/)
})

test('every option in the table of proxies.md has its values here', () => {
  const page = readFileSync(new URL('../../../docs/reference/proxies.md', import.meta.url), 'utf8')
  const flags = [...page.matchAll(/^\|(?:[^|\n]*\|){4} `--([\w-]+)`/gm)].map(([, flag]) => flag)
  assert.deepEqual(flags, Object.keys(VALUES))
})
