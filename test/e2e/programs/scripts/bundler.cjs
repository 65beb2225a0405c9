// Starts MetaMask's bundler in safe mode, in which it validates with a JavaScript tracer. It must bundle one
// user operation that creates an account, and reject one that uses a banned opcode.
const assert = require('node:assert/strict')
const { writeFileSync } = require('node:fs')
const { request } = require('node:http')
const { json } = require('node:stream/consumers')
const { setTimeout: sleep } = require('node:timers/promises')
const { EntryPoint__factory, SimpleAccountFactory__factory } = require('@account-abstraction/contracts')
const { startBundler } = require('@metamask/test-bundler')
const { providers, utils, Wallet } = require('ethers')

const task = JSON.parse(process.argv[2])
const SOCKET = './bundler.sock'

function call(method, ...params) {
  const options = { socketPath: SOCKET, path: '/rpc', method: 'POST', headers: { 'content-type': 'application/json' } }
  return new Promise((resolve, reject) =>
    request(options, (response) => resolve(json(response)))
      .on('error', reject)
      .end(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params })),
  )
}

async function main() {
  const provider = new providers.JsonRpcProvider(task.url)
  provider.pollingInterval = 250
  const owner = new Wallet(task.key, provider)
  const entryPoint = EntryPoint__factory.connect(task.entryPoint, owner)
  const factory = SimpleAccountFactory__factory.connect(task.accountFactory, owner)
  const signer = Wallet.createRandom()
  const sender = await factory.getAddress(owner.address, 0)
  for (const to of [signer.address, sender])
    await (await owner.sendTransaction({ to, value: utils.parseEther('10') })).wait()
  await (await entryPoint.depositTo(task.ruleBreaker, { value: utils.parseEther('1') })).wait()

  writeFileSync('mnemonic.txt', signer.mnemonic.phrase)
  const config = {
    network: task.url,
    entryPoint: task.entryPoint,
    port: SOCKET,
    mnemonic: 'mnemonic.txt',
    beneficiary: signer.address,
    minBalance: '1',
    maxBundleGas: 5_000_000,
    autoBundleInterval: 0,
    autoBundleMempoolSize: 0,
  }
  writeFileSync('config.json', JSON.stringify(config))
  await (await startBundler({ configFile: 'config.json' })).asyncStart()

  const plain = {
    sender: task.ruleBreaker,
    nonce: '0x0',
    initCode: '0x',
    callData: '0x',
    callGasLimit: '0x10000',
    verificationGasLimit: '0x100000',
    preVerificationGas: '0x10000',
    maxFeePerGas: '0x77359400',
    maxPriorityFeePerGas: '0x3b9aca00',
    paymasterAndData: '0x',
    signature: '0x',
  }
  const { error } = await call('eth_sendUserOperation', plain, task.entryPoint)
  assert.match(error.message, /banned opcode/)

  const initCode = factory.address + factory.interface.encodeFunctionData('createAccount', [owner.address, 0]).slice(2)
  const operation = { ...plain, sender, initCode }
  operation.signature = await owner.signMessage(utils.arrayify(await entryPoint.getUserOpHash(operation)))
  const sent = await call('eth_sendUserOperation', operation, task.entryPoint)
  assert.ok(sent.result, JSON.stringify(sent))
  let found = { result: null }
  while (found.result === null) found = await sleep(250).then(() => call('eth_getUserOperationReceipt', sent.result))
  assert.equal(found.result?.success, true, JSON.stringify(found))
  const events = found.result.receipt.logs.map(({ topics }) => topics[0])
  writeFileSync('output.json', JSON.stringify({ rejection: [String(error.code), error.message], events }))
  process.exit(0) // the bundler polls for ever
}

void main()
