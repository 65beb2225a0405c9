// Deploys Safe's contracts, creates a Safe with the protocol kit, and pays two accounts from it in one batch.
const { writeFileSync } = require('node:fs')
const { default: Safe } = require('@safe-global/protocol-kit')
const { createWalletClient, http, publicActions } = require('viem')
const { privateKeyToAccount } = require('viem/accounts')
const { localhost } = require('viem/chains')

const task = JSON.parse(process.argv[2])
const CONTRACTS = {
  safeSingletonAddress: 'SafeL2.sol/SafeL2',
  safeProxyFactoryAddress: 'proxies/SafeProxyFactory.sol/SafeProxyFactory',
  multiSendAddress: 'libraries/MultiSend.sol/MultiSend',
  multiSendCallOnlyAddress: 'libraries/MultiSendCallOnly.sol/MultiSendCallOnly',
  fallbackHandlerAddress: 'handler/CompatibilityFallbackHandler.sol/CompatibilityFallbackHandler',
}

async function main() {
  const account = privateKeyToAccount(task.key)
  const client = createWalletClient({ account, chain: localhost, transport: http(task.url), pollingInterval: 250 }).extend(publicActions)
  const receipts = []
  const mined = async (hash) => {
    const receipt = await client.waitForTransactionReceipt({ hash })
    receipts.push([receipt.status, ...receipt.logs.map(({ topics }) => topics[0])].join())
    return receipt
  }
  const addresses = {}
  for (const [name, path] of Object.entries(CONTRACTS)) {
    const { abi, bytecode } = require(`@safe-global/safe-contracts/build/artifacts/contracts/${path}.json`)
    addresses[name] = (await mined(await client.deployContract({ abi, bytecode }))).contractAddress
  }

  const predicted = await Safe.init({
    provider: task.url,
    signer: task.key,
    contractNetworks: { [localhost.id]: addresses },
    predictedSafe: {
      safeAccountConfig: { owners: [account.address], threshold: 1 },
      safeDeploymentConfig: { safeVersion: '1.4.1' },
    },
  })
  const safeAddress = await predicted.getAddress()
  const { to, data } = await predicted.createSafeDeploymentTransaction()
  await mined(await client.sendTransaction({ to, data }))
  await mined(await client.sendTransaction({ to: safeAddress, value: 10n }))

  const safe = await predicted.connect({ safeAddress, signer: task.key })
  const transactions = [task.holder, account.address].map((payee) => ({ to: payee, value: '3', data: '0x' }))
  const signed = await safe.signTransaction(await safe.createTransaction({ transactions }))
  const { hash, transactionResponse } = await safe.executeTransaction(signed)
  await transactionResponse.wait()
  await mined(hash)
  const state = [await safe.getNonce(), await safe.getBalance()].map(String)
  writeFileSync('output.json', JSON.stringify({ receipts, state }))
}

void main()
