/** The indexer of test/e2e/programs/indexer.e2e.test.ts. It runs in a copy of this folder, beside the packages of .peers/. */
import { createConfig } from 'ponder'
import { erc20Abi, parseAbi } from 'viem'

const { RPC_URL, WS_URL, TOKEN } = process.env

export default createConfig({
  database: { kind: 'pglite' },
  chains: { devnet: { id: 1_337, rpc: RPC_URL, ws: WS_URL, pollingInterval: 200 } },
  contracts: {
    Token: {
      chain: 'devnet',
      abi: [...erc20Abi, ...parseAbi(['function mint(address to, uint256 value)'])],
      address: TOKEN,
      startBlock: 1,
      includeTransactionReceipts: true,
      includeCallTraces: true,
    },
  },
})
