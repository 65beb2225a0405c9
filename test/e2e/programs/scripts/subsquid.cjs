// Indexes blocks, transactions, receipts, logs, traces and state diffs with Subsquid's processor, over RPC alone.
const { writeFileSync } = require('node:fs')
const { EvmBatchProcessor } = require('@subsquid/evm-processor')

const { url, from, to } = JSON.parse(process.argv[2])
const fields = (names) => Object.fromEntries(names.split(' ').map((name) => [name, true]))
const output = { header: [], transactions: [], logs: [], traces: [], stateDiffs: [] }
const textOf = (item) => JSON.stringify(item, (_, value) => (typeof value === 'bigint' ? String(value) : value))
let head = { height: -1, hash: '0x' }
const database = {
  connect: async () => head,
  async transact({ nextHead }, handle) {
    await handle({})
    head = nextHead
  },
}

new EvmBatchProcessor()
  .setRpcEndpoint(url)
  .setRpcDataIngestionSettings({ useDebugApiForStateDiffs: true })
  .setFinalityConfirmation(0)
  .setBlockRange({ from, to })
  .setFields({
    block: fields('stateRoot gasUsed baseFeePerGas size'),
    transaction: fields('input value nonce status gasUsed effectiveGasPrice contractAddress type'),
    trace: fields('callFrom callTo callValue callInput callResultOutput createResultAddress revertReason'),
  })
  .addTransaction({ logs: true, traces: true, stateDiffs: true })
  .run(database, async ({ blocks }) => {
    for (const block of blocks)
      for (const [name, lines] of Object.entries(output))
        lines.push(...[block[name]].flat().map((item) => `${block.header.height} ${textOf(item)}`))
    output.stateDiffs.sort((a, b) => a.localeCompare(b)) // they follow the key order of a JSON object
    writeFileSync('output.json', JSON.stringify(output))
  })
