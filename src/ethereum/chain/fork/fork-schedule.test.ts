import assert from 'node:assert/strict'
import test from 'node:test'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { checkForkOrder } from '#ethereum/chain/ethereum/schedule.ts'
import { nearestConfig, parseChainConfig } from './fork-schedule.ts'
import { configText, forksAfter, NEVER, withForks } from './later-forks.ts'
import { describeFork } from './rules.ts'
import { presetConfig } from './presets.ts'
import { borConfig } from '#ethereum/chain/testing/other-configs.ts'

const MAINNET = {
  chainId: 1, homesteadBlock: 1_150_000, daoForkBlock: 1_920_000, daoForkSupport: true, eip150Block: 2_463_000, eip155Block: 2_675_000,
  eip158Block: 2_675_000, byzantiumBlock: 4_370_000, constantinopleBlock: 7_280_000, petersburgBlock: 7_280_000, istanbulBlock: 9_069_000,
  muirGlacierBlock: 9_200_000, berlinBlock: 12_244_000, londonBlock: 12_965_000, arrowGlacierBlock: 13_773_000, grayGlacierBlock: 15_050_000,
  terminalTotalDifficulty: 58_750_000_000_000_000_000_000n, shanghaiTime: 1_681_338_455, cancunTime: 1_710_338_135, pragueTime: 1_746_612_311,
  osakaTime: 1_764_798_551, bpo1Time: 1_765_290_071, bpo2Time: 1_767_747_671, ethash: {},
  depositContractAddress: '0x00000000219ab540356cbb839cbe05303d7705fa',
  blobSchedule: {
    bpo1: { target: 10, max: 15, baseFeeUpdateFraction: 8_346_193 }, bpo2: { target: 14, max: 21, baseFeeUpdateFraction: 11_684_671 },
  },
} // biome-ignore format: one table
const TEN = { chainId: 10, terminalTotalDifficulty: 0 }

const rejection = (config: unknown, run: (value: unknown) => unknown = parseChainConfig): string => {
  try {
    run(config)
  } catch (error) {
    return `${faultCode(error)}: ${messageOf(error)}`
  }
  return 'accepted'
}

test('rulesAt returns the right fork for mainnet blocks', () => {
  const { chainId, rulesAt } = parseChainConfig(MAINNET)
  checkForkOrder(MAINNET)
  assert.equal(chainId, 1n)
  const cases = [
    [0, 0, 'frontier'], [1_149_999, 0, 'frontier'], [1_150_000, 0, 'homestead'], [1_920_000, 0, 'dao'], [2_463_000, 0, 'tangerine'],
    [2_675_000, 0, 'spuriousDragon'], [4_370_000, 0, 'byzantium'], [7_280_000, 0, 'petersburg'], [9_069_000, 0, 'istanbul'],
    [12_244_000, 0, 'berlin'], [12_965_000, 0, 'london'], [15_537_393, 1_663_224_000, 'grayGlacier'], [15_537_394, 1_663_224_179, 'merge'],
    [17_034_869, 1_681_338_443, 'merge'], [17_034_870, 1_681_338_455, 'shanghai'], [19_426_587, 1_710_338_135, 'cancun'],
    [22_431_084, 1_746_612_311, 'prague'], [23_935_694, 1_764_798_551, 'osaka'], [24_300_000, 1_767_747_671, 'osaka'],
  ] as const // biome-ignore format: one table
  for (const [number, timestamp, fork] of cases)
    assert.equal(rulesAt(number, timestamp).fork, fork, `block ${number}`)
})

test('rulesAt takes blob parameters from the latest blob fork, with defaults from its EIP', () => {
  const { rulesAt } = parseChainConfig(MAINNET)
  const at = (timestamp: number) => rulesAt(20_000_000, timestamp).blob
  assert.equal(at(1_710_338_134), undefined)
  assert.deepEqual(at(1_710_338_135), { target: 3, max: 6, baseFeeUpdateFraction: 3_338_477n })
  assert.deepEqual(at(1_746_612_311), { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716n })
  assert.deepEqual(at(1_764_798_551), { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716n })
  assert.deepEqual(at(1_767_747_671), { target: 14, max: 21, baseFeeUpdateFraction: 11_684_671n })
})

test('parseChainConfig takes the Merge block from the config and never guesses it', () => {
  const fork = (config: object, number: number): string =>
    parseChainConfig({ chainId: 10, londonBlock: 0, ...config }).rulesAt(number, 9).fork
  assert.equal(fork({ terminalTotalDifficulty: 0 }, 0), 'merge')
  assert.equal(fork({ terminalTotalDifficulty: 5, mergeNetsplitBlock: 36 }, 35), 'london')
  assert.equal(fork({ terminalTotalDifficulty: 5, mergeNetsplitBlock: 36, shanghaiTime: 9 }, 36), 'shanghai')
  assert.equal(fork({ terminalTotalDifficulty: 5, terminalTotalDifficultyPassed: true }, 0), 'merge')
  assert.equal(fork({}, 1_000_000), 'london')
  assert.match(rejection({ chainId: 10, shanghaiTime: 9 }), /^chain\/malformed: .*mergeNetsplitBlock/)
  assert.equal(fork({ terminalTotalDifficulty: 5, shanghaiTime: 9 }, 1), 'shanghai')
  const beforeShanghai = (config: object, difficulty: bigint): unknown =>
    parseChainConfig({ chainId: 10, londonBlock: 0, terminalTotalDifficulty: 5, shanghaiTime: 10, ...config })
      .rulesAt(1, 9)
      .set.after?.({ header: { difficulty } } as never)
  assert.deepEqual(beforeShanghai({}, 1n), [])
  assert.match(JSON.stringify(beforeShanghai({}, 0n)), /config\.mergeNetsplitBlock/)
  assert.match(JSON.stringify(beforeShanghai({ clique: {} }, 1n)), /config\.clique/)
  // Sepolia's config has its netsplit block, which came after its Merge.
  const sepolia = {
    chainId: 11155111,
    londonBlock: 0,
    terminalTotalDifficulty: 17_000_000_000_000_000n,
    mergeNetsplitBlock: 1_735_371,
  }
  assert.equal(parseChainConfig(sepolia).rulesAt(1_450_408, 9).fork, 'london')
  assert.equal(parseChainConfig(sepolia).rulesAt(1_450_409, 9).fork, 'merge')
})

test('a chain without a rule set has no rules for any block, and the reason names the config key', () => {
  for (const key of ['arbitrum', 'clique', 'parlia', 'aura']) {
    const { noRules, rulesAt } = nearestConfig(
      parseChainConfig({ ...TEN, terminalTotalDifficulty: 5, [key]: {} }),
    )
    assert.match(noRules ?? '', new RegExp(`config\\.${key}`))
    assert.throws(() => rulesAt(0, 0), { code: 'chain/unknown-fork' })
  }
  assert.equal(parseChainConfig({ ...TEN, clique: { period: 1 } }).noRules, undefined) // it has merged
})

test('forks are found at any depth and without a suffix, and parameters are not taken for forks', () => {
  const at = 1_790_791_200
  const range = [{ startBlock: 5, endBlock: 9, value: 0 }]
  const cases: [Record<string, unknown>, string[]][] = [
    [{ base: { azul: at, beryl: 0, cobalt: null } }, ['base.berylTime 0', `base.azulTime ${at}`]],
    [{ a: { b: { moon: 7, sunTime: '0x9' } } }, ['a.b.moonBlock 7', 'a.b.sunTime 9']],
    [
      { moon: at, sunTimestamp: 8, starHeight: 9 },
      ['sunTimestampTime 8', 'starHeightBlock 9', `moonTime ${at}`],
    ],
    [{ ethash: { moon: at, next: { sunBlock: 3 } } }, ['ethash.next.sunBlock 3', `ethash.moonTime ${at}`]],
    [{ networkId: at, contractSizeLimit: 24_576, blockTime: 2, clique: { period: 2, epoch: 30_000 } }, []],
    [{ base: { admin: `0x${'00'.repeat(19)}01`, on: true, range, byNumber: { 5: at }, never: 2 ** 64 } }, []],
  ]
  for (const [extra, expected] of cases) {
    const config = parseChainConfig({ ...TEN, ...extra })
    assert.deepEqual(config.unknownForks.map(describeFork), expected)
    assert.deepEqual(parseChainConfig(JSON.parse(configText(config.json))).unknownForks, config.unknownForks)
    const cancelled = config.unknownForks.map(({ key }) => ({ key, at: NEVER }))
    assert.deepEqual(withForks(config, cancelled).unknownForks, [])
  }
})

test('there are no rules from an unknown fork on, but nearest ones, and an unscheduled fork is ignored', () => {
  const atGenesis = parseChainConfig({ ...TEN, bogotaTime: 0 })
  assert.throws(() => atGenesis.rulesAt(0, 0), { code: 'chain/unknown-fork', message: /bogotaTime 0/ })
  assert.equal(nearestConfig(atGenesis).rulesAt(0, 0).fork, parseChainConfig(TEN).rulesAt(0, 0).fork)
  const { rulesAt, simulatedRules } = parseChainConfig({ ...TEN, moonBlock: 7, sunTime: 900 })
  assert.equal(rulesAt(6, 899).fork, parseChainConfig(TEN).rulesAt(6, 899).fork)
  assert.throws(() => rulesAt(7, 0), { code: 'chain/unknown-fork', message: /moonBlock 7/ })
  assert.throws(() => simulatedRules({ number: 1, timestamp: 900, merged: true }), /sunTime 900/)
  assert.equal(rejection({ ...TEN, verkleTime: null }), 'accepted')
})

test('Amsterdam activates by timestamp and changes blob parameters only if configured', () => {
  const { rulesAt } = parseChainConfig({ ...TEN, shanghaiTime: 0, cancunTime: 0, amsterdamTime: 100 })
  assert.equal(rulesAt(5, 99).fork, 'cancun')
  assert.equal(rulesAt(6, 100).fork, 'amsterdam')
  assert.deepEqual(rulesAt(6, 100).blob, rulesAt(5, 99).blob)
})

test('simulatedRules applies post-Merge forks only to blocks marked as merged', () => {
  const { simulatedRules } = parseChainConfig(MAINNET)
  const forkAt = (number: number, timestamp: number, merged: boolean): string =>
    simulatedRules({ number, timestamp, merged }).fork
  assert.equal(forkAt(20_000_000, 1_746_612_311, false), 'grayGlacier')
  assert.equal(forkAt(20_000_000, 1_746_612_311, true), 'prague')
  assert.equal(forkAt(15_050_000, 1_746_612_311, true), 'prague')
  assert.equal(forkAt(12_000_000, 1_746_612_311, true), 'muirGlacier')
})

test('Osaka keeps the blob parameters of Prague unless it has its own', () => {
  const prague = { target: 1, max: 2, baseFeeUpdateFraction: 3n }
  const config = { ...TEN, cancunTime: 0, pragueTime: 0, osakaTime: 0, blobSchedule: { prague } }
  assert.deepEqual(parseChainConfig(config).rulesAt(0, 0).blob, prague)
})

test('empty accounts are deleted from eip158Block on, and not from eip155Block', () => {
  const { rulesAt } = parseChainConfig({ chainId: 10, eip150Block: 0, eip155Block: 0, eip158Block: 5 })
  assert.deepEqual([rulesAt(4, 0).fork, rulesAt(5, 0).fork], ['tangerine', 'spuriousDragon'])
})

test('parseChainConfig rejects invalid blob parameters', () => {
  const withBlobs = (blobs: unknown) =>
    rejection({ ...TEN, cancunTime: 0, bpo1Time: 5, blobSchedule: { bpo1: blobs } })
  assert.equal(withBlobs({ target: 10, max: 15, baseFeeUpdateFraction: 1 }), 'accepted')
  assert.match(withBlobs(undefined), /blobSchedule\.bpo1 is missing/)
  assert.match(withBlobs({ target: 10, max: 15, baseFeeUpdateFraction: 0 }), /^chain\/malformed/)
  assert.match(withBlobs({ target: 16, max: 15, baseFeeUpdateFraction: 1 }), /^chain\/malformed/)
})

test('checkForkOrder rejects out-of-order forks, as geth does', () => {
  assert.equal(rejection(MAINNET, checkForkOrder), 'accepted')
  assert.match(
    rejection({ ...MAINNET, berlinBlock: 13_000_000 }, checkForkOrder),
    /londonBlock is at 12965000, but config\.berlinBlock/,
  )
  assert.match(
    rejection({ ...MAINNET, berlinBlock: undefined }, checkForkOrder),
    /berlinBlock before it is not scheduled/,
  )
  assert.match(
    rejection({ ...MAINNET, pragueTime: 1 }, checkForkOrder),
    /pragueTime is at 1, but config\.cancunTime/,
  )
  assert.equal(rejection({ ...MAINNET, muirGlacierBlock: undefined }, checkForkOrder), 'accepted')
})

test('EIP-170 keys are accepted when they coincide with eip158Block', () => {
  for (const [base, extra] of [
    [MAINNET, { eip170Block: 2_675_000 }],
    [presetConfig('sepolia'), { eip170Block: 0 }],
    [presetConfig('hoodi'), { eip170Time: 0 }],
  ] as const) {
    const config = parseChainConfig({ ...base, ...extra })
    const plain = parseChainConfig(base)
    const genesis = { number: 0, timestamp: 0 }
    assert.deepEqual(config.unknownForks, [])
    assert.deepEqual(config.schedule, plain.schedule)
    assert.deepEqual(forksAfter(config.json, genesis), forksAfter(plain.json, genesis))
  }
})

test('EIP-170 keys are an unknown fork when they differ from eip158Block', () => {
  for (const config of [
    { ...MAINNET, eip170Block: 0 },
    { ...MAINNET, eip170Block: 2_675_001 },
    { ...MAINNET, eip170Time: 0 },
    { ...MAINNET, eip170Time: 2_675_000 },
    { ...presetConfig('hoodi'), eip170Time: 1 },
    { ...TEN, eip170Block: 0 },
  ])
    assert.throws(() => parseChainConfig(config).rulesAt(2_675_000, 0), /separateEip170Block/)
})

test('the Hoodi preset activates Amsterdam', () => {
  const { rulesAt } = parseChainConfig(presetConfig('hoodi'))
  assert.equal(rulesAt(1, 1_797_361_943).fork, 'osaka')
  assert.equal(rulesAt(2, 1_797_361_944).fork, 'amsterdam')
})

test('BPO3 may follow or precede Amsterdam, but not precede BPO2', () => {
  const amsterdamTime = 1_800_000_000
  const bpo3 = { target: 21, max: 32, baseFeeUpdateFraction: 20_609_697 }
  const base = { ...MAINNET, amsterdamTime, blobSchedule: { ...MAINNET.blobSchedule, bpo3 } }
  for (const bpo3Time of [amsterdamTime - 10, amsterdamTime, amsterdamTime + 10]) {
    checkForkOrder({ ...base, bpo3Time })
    const { rulesAt } = parseChainConfig({ ...base, bpo3Time })
    assert.equal(rulesAt(30_000_000, bpo3Time - 1).blob?.max, 21)
    assert.equal(rulesAt(30_000_000, bpo3Time).blob?.max, 32)
    assert.equal(rulesAt(30_000_000, amsterdamTime + 10).fork, 'amsterdam')
  }
  assert.match(rejection({ ...base, bpo3Time: 1 }, checkForkOrder), /bpo3Time is at 1, but config.bpo2Time/)
})

test("every fork of Polygon's mainnet up to Salvador is known and trusted, and Hampi is not", () => {
  const later = { lisovo: 83_756_500, lisovoPro: 83_756_500, giugliano: 85_268_500, chicago: 87_218_600 }
  const newest = { valencia: 89_531_000, austin: 91_949_700, uburu: 96_787_900, salvador: 99_034_200 }
  const forks = Object.entries({ ...later, ...newest }).map(([name, at]) => [`${name}Block`, at] as const)
  const { unknownForks, untestedForks } = parseChainConfig(
    borConfig(137, {
      ...Object.fromEntries(forks),
      hampiBlock: null,
      period: { 0: 2, 80_084_800: 1 },
      overrideStateSyncRecords: { 14_949_120: 8 },
      overrideStateSyncRecordsInRange: [{ startBlock: 73_812_433, endBlock: 73_826_700, value: 0 }],
      overrideValidatorSetInRange: [{ startBlock: 80_440_819, endBlock: 80_440_834, validators: [] }],
      skipValidatorByteCheck: [26_160_367],
      blockAlloc: {
        96_787_900: { '0000000000000000000000000000000000001001': { balance: '0x0', code: '0x00' } },
      },
    }),
  )
  assert.deepEqual([unknownForks, untestedForks], [[], undefined])

  const { rulesAt } = parseChainConfig(borConfig(137, { hampiBlock: 9 }))
  assert.equal(rulesAt(8, 0).fork, 'osaka')
  assert.throws(() => rulesAt(9, 0), { code: 'chain/unknown-fork' })
})
