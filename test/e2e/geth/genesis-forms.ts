/**
 * Every form of genesis file that `geth init` accepts, as variations of one file. They follow from geth's
 * core/genesis.go, core/types/account.go, params/config.go, common/math and common/hexutil, and from Go's
 * encoding/json. They are JSON text, because objects cannot express repeated keys or long numbers.
 */
export interface GenesisForm {
  readonly name: string
  readonly text: string
  /** Present if Drover refuses the file: the key that its message must name. */
  readonly refusal?: string
}

interface Parts {
  /** Members that follow the default ones in the config, the alloc and the genesis itself. */
  readonly config?: string
  readonly alloc?: string
  readonly top?: string
  /** Replaces the default forks. */
  readonly forks?: string
  readonly edit?: (text: string) => string
}

const A = 'a1'.repeat(20)
const B = 'b2'.repeat(20)
const WORD = 'c3'.repeat(32)
const U64_MAX = 2n ** 64n - 1n
const U256_MAX = 2n ** 256n - 1n
const BLOBS = '{"target":6,"max":9,"baseFeeUpdateFraction":5007716}'

const at0 = (keys: string, suffix: string): string =>
  keys
    .split(' ')
    .map((key) => `"${key}${suffix}":0`)
    .join()
const BERLIN = at0(
  'homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin',
  'Block',
)
const LONDON = `${BERLIN},"londonBlock":0`
const MERGE = `${LONDON},"terminalTotalDifficulty":0`
const SCHEDULE = `"blobSchedule":{"cancun":${BLOBS},"prague":${BLOBS}}`
const OSAKA = `${MERGE},${at0('shanghai cancun prague osaka', 'Time')},${SCHEDULE}`
const CLIQUE = { config: '"clique":{"period":2,"epoch":30000}', top: `"extraData":"0x${'00'.repeat(117)}"` }

const account = (members: string): Parts => ({ alloc: `"${B}":{"balance":"0x1",${members}}` })
const storage = (members: string): Parts => account(`"storage":{${members}}`)

function form(name: string, parts: Parts, refusal?: string): GenesisForm {
  const { forks = OSAKA, edit = (text) => text } = parts
  const list = (...members: (string | undefined)[]): string => `{${members.filter(Boolean).join()}}`
  const config = list('"chainId":1337', forks, parts.config)
  const alloc = list(`"0x${A}":{"balance":"0x7"}`, parts.alloc)
  const top = list(`"config":${config},"gasLimit":"0x1c9c380","difficulty":"0x0","alloc":${alloc}`, parts.top)
  return { name, text: edit(top), ...(refusal && { refusal }) }
}

export const GENESIS_FORMS: readonly GenesisForm[] = [
  // JSON
  form('only the required fields', {}),
  form('white space', { edit: (text) => `\r\n ${text.replaceAll(/[{}:,]/g, '\n\t$& ')}` }),
  form('text after the object', { edit: (text) => `${text}\n# notes }` }),
  form('unknown fields', { top: '"x":[{"}":"\\"]é"},1e9,true],"hash":7', config: '"eip150Hash":"0x0"', ...account('"secretKey":{}') }),
  form('escapes', { top: '"\\u006eonce":5', alloc: `"\\u0062${B.slice(1)}":{"balance":1}` }),
  form('keys in upper case', { edit: (text) => text.toUpperCase() }),
  form('keys in lower case', { top: `"mixHash":"0x${WORD}"`, edit: (text) => text.toLowerCase() }),
  form('keys with Unicode case folding', { top: '"timeſtamp":9', forks: MERGE, config: '"ſhanghaiTime":0' }),
  form('null fields', {
    top: 'nonce timestamp extraData mixHash coinbase number gasUsed parentHash baseFeePerGas excessBlobGas blobGasUsed slotNumber'
      .split(' ').map((key) => `"${key}":null`).join(),
    config: '"clique":null,"ethash":null,"amsterdamTime":null,"bogotaTime":null,"daoForkSupport":null',
    ...account('"code":null,"nonce":null,"storage":null'),
  }),
  form('a repeated field', { top: '"nonce":1,"NONCE":2,"nonce":3', ...account('"Balance":5') }),
  form('a repeated alloc', { top: `"alloc":{"${B}":{"balance":2}}` }),
  form('a repeated config', { top: '"config":{"amsterdamTime":0}' }),
  form('a repeated storage', account('"storage":{"01":"01","02":"02"},"storage":{"02":"03"}')),
  form('a field repeated as null', { top: '"nonce":1,"nonce":null' }, 'nonce'),

  // Header
  form('all header fields', {
    top: `"nonce":"0x42","timestamp":"0x64","extraData":"0x${WORD}${WORD}","mixHash":"0x${WORD}","coinbase":"0x${B}","number":"0x0",`
      + `"gasUsed":"0x5","parentHash":"0x${WORD}","baseFeePerGas":"0x7","excessBlobGas":"0x8","blobGasUsed":"0x9","slotNumber":"0xa"`,
  }),
  form('numbers and decimal strings', { top: '"nonce":66,"timestamp":"0100","gasLimit":"5000","difficulty":"+17"' }),
  form('empty strings', { top: '"nonce":"","gasLimit":"","difficulty":"","extraData":"","baseFeePerGas":""', ...account('"code":"","balance":""') }),
  form('0X and leading zeros', { top: `"nonce":"0X${'0'.repeat(90)}A","coinbase":"0X${B}","difficulty":"0x+1"`, ...account('"code":"0X60Ab"') }),
  form('the largest values', { top: `"nonce":${U64_MAX},"gasLimit":${U64_MAX},"gasUsed":${U64_MAX},"difficulty":${U256_MAX},"baseFeePerGas":${U256_MAX}` }),
  form('a timestamp beyond 2^53', { top: `"timestamp":${U64_MAX}` }, 'timestamp'),
  form('very long extra data', { top: `"extraData":"0x${'00'.repeat(102_401)}"` }, 'extraData'),
  form('a base fee before London', { forks: BERLIN, top: '"baseFeePerGas":"0x7"' }),
  form('blob gas before Cancun', { forks: `${MERGE},"shanghaiTime":0`, top: '"excessBlobGas":"0x8","blobGasUsed":"0x9"' }),
  form('blob gas before Shanghai', { forks: MERGE, top: '"excessBlobGas":"0x0"' }, 'excessBlobGas'),
  form('a slot number', { config: '"amsterdamTime":0', top: '"slotNumber":12' }),

  // Alloc
  form('an empty alloc', { edit: (text) => text.replace(/"alloc".*/, '"alloc":{}}') }),
  form('addresses in any notation', { alloc: `"0X${B.toUpperCase()}":{"balance":1},"${'0'.repeat(40)}":{"balance":2}` }),
  form('a repeated address', { alloc: `"${B}":{"balance":1,"storage":{"01":"01"}},"0x${B}":{"balance":2},"${B}":{"balance":3}` }),
  form('empty accounts', { alloc: `"${B}":{"balance":0},"${'0'.repeat(39)}3":{"balance":0,"code":"0x","storage":{}}` }),
  form('storage without code', { alloc: `"${B}":{"balance":0,"storage":{"01":"01"}}` }),
  form('the largest account', account(`"balance":${U256_MAX},"nonce":${U64_MAX}`)),
  form('code that no transaction could deploy', account(`"code":"0xef01${'00'.repeat(70_000)}"`)),
  form('short and long slots', storage(`"":"01","0x01":"0x0102","02":"${WORD}","0x${WORD.toUpperCase()}":"0x80"`)),
  form('slots of zero', storage('"01":"0x00","02":"","03":"0x","04":null,"05":"05"')),
  form('a repeated slot', storage('"01":"01","0x0001":"02","01":"03","02":"04","0x02":"00"')),
  form('a negative balance', account('"balance":"-1"'), 'balance'),

  // Config
  ...[0n, 2n ** 32n, 2n ** 53n + 1n, U64_MAX].map((id) => form(`chain ID ${id}`, { config: `"chainId":${id}` })),
  ...[U64_MAX + 1n, U256_MAX, -1n].map((id) => form(`chain ID ${id}`, { config: `"chainId":${id}` }, 'chainId')),
  form('no chain ID', { edit: (text) => text.replace('"chainId":1337,', '') }, 'chainId'),
  form('Frontier', { forks: '"ethash":{}' }),
  form('the DAO fork', { config: '"daoForkBlock":0,"daoForkSupport":true' }),
  form('forks before and after the genesis time', { top: '"timestamp":10', config: '"shanghaiTime":5,"cancunTime":10,"pragueTime":11,"osakaTime":12' }),
  form('a fork that never comes', { config: `"pragueTime":${U64_MAX},"osakaTime":${U64_MAX}` }),
  form('a skipped fork', { forks: `${MERGE},"shanghaiTime":0,"pragueTime":0,${SCHEDULE}` }, 'cancunTime'),
  form('a negative block number', { config: '"homesteadBlock":-1' }, 'homesteadBlock'),
  form('a total difficulty above 0', { config: `"terminalTotalDifficulty":${2n ** 70n}` }),
  form('Shanghai before the netsplit block', { config: '"terminalTotalDifficulty":1,"mergeNetsplitBlock":5' }),
  form('Shanghai without a total difficulty', { forks: `${LONDON},"shanghaiTime":0` }, 'terminalTotalDifficulty'),
  form('the Merge before London', { config: '"londonBlock":5' }, 'londonBlock'),
  form('the Merge without London', { forks: `${BERLIN},"terminalTotalDifficulty":0` }, 'londonBlock'),
  form('Clique, merged at the genesis', CLIQUE),
  form('Clique, merged later', { ...CLIQUE, forks: `${LONDON},"terminalTotalDifficulty":49575263,"shanghaiTime":100` }),
  form('Clique without a Merge', { ...CLIQUE, forks: LONDON }),
  form('EIP-170 by block', { config: '"eip170Block":0' }),
  form('EIP-170 by time', { config: '"eip170Time":0' }),
  form('EIP-170 on its own', { config: '"eip170Time":7' }),
  form('BPO3 after Amsterdam', { config: `"amsterdamTime":0,"bpo3Time":9,"blobSchedule":{"BPO3":${BLOBS}}` }),
  form('no blobs', { config: '"blobSchedule":{"prague":{"max":0,"target":0}}' }, 'blobSchedule.prague'),
  form('Bogota later', { config: '"amsterdamTime":0,"bogotaTime":9' }),
  form('Bogota at the genesis', { config: '"amsterdamTime":0,"BOGOTATIME":0' }),
  form('a binary trie later', { config: '"amsterdamTime":0,"binaryTrieTime":9' }),
  form('a binary trie at the genesis', { config: '"amsterdamTime":0,"binarytrietime":9', top: '"timestamp":9' }, 'binaryTrieTime'),
] // biome-ignore format: one table
