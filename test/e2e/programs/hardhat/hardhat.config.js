import ignition from '@nomicfoundation/hardhat-ignition'

// oxlint-disable-next-line import/no-default-export -- Hardhat requires it
export default {
  plugins: [ignition],
  networks: { endpoint: { type: 'http', url: process.env.URL, accounts: [process.env.KEY] } },
  ignition: { requiredConfirmations: 1, blockPollingInterval: 100 },
}
