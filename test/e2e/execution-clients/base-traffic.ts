/** A fixed series of blocks for Base's devnet, with each way in which a block changes code, and a reorg. */
import { concat, keccak256, toRlp } from 'viem'
import { rlpNumber } from '#test/e2e/chains/op-traffic.ts'
import { type Alloc, DEVNET_CHAIN_ID, type Hex } from '#test/e2e/geth/devnet.ts'
import { callData, contract, fund, Wallet } from '#test/e2e/geth/wallet.ts'
import type { RollupBlock, RollupDevnet } from './rollup-devnet.ts'

const TOKEN: Hex = `0x${'a1'.repeat(20)}`
const NOBODY: Hex = `0x${'00'.repeat(20)}`
/** Init code that writes a slot and leaves no code, and init code that destroys its account. */
const WITHOUT_CODE = '0x600160005500'
const SELF_DESTRUCTING = '0x600160005533ff'

/** Everest must begin after so many blocks of `playTraffic`, because transactions of type 0x79 follow. */
export const BLOCKS_BEFORE_EVEREST = 9

export const TRAFFIC_ALLOC: Alloc = {
  ...fund(...['sender', 'account', 'payer'].map((seed) => new Wallet(seed))),
  [TOKEN]: { balance: '0x0', nonce: '0x1', code: contract('Token').runtime },
}

/** Builds the blocks, and yields each new head. The node reports each of them in a notification of its own. */
export async function* playTraffic(net: RollupDevnet): AsyncGenerator<RollupBlock> {
  const sender = new Wallet('sender')
  const authority = new Wallet('authority')
  const mint = (to: Hex, amount: bigint) => callData('Token', 'mint', [to, amount])
  const delegate = async (to: Hex): Promise<Hex> => {
    const authorizationList = [await authority.authorize(to)]
    authority.nonce++
    return sender.sign({ type: 'eip7702', to: NOBODY, gas: 200_000n, authorizationList })
  }

  // Blocks of every kind, twice, because a cluster may start after the first ones.
  for (const amount of [1n, 0n]) {
    const token = await sender.deploy('Token')
    yield net.produce([token.raw, await sender.sign({ type: 'legacy', to: authority.address, value: 1n })])
    yield net.produce([
      await delegate(token.address),
      await sender.sign({ to: authority.address, data: mint(sender.address, 5n) }),
      await sender.call('Token', TOKEN, 'approve', [authority.address, amount], { type: 'eip2930' }),
    ])
    yield net.produce([
      await delegate(NOBODY),
      await sender.sign({ data: WITHOUT_CODE }),
      await sender.sign({ data: SELF_DESTRUCTING, value: 1n }),
      (await sender.deploy('RevertCtor')).raw,
    ])
    yield net.produce()
  }

  // Everest begins with the second block, and gives code to the account that keeps the nonces of type 0x79.
  yield net.produce()
  yield net.produce()

  const account = new Wallet('account')
  const minting: Hex[] = [TOKEN, '0x', mint(account.address, 7n)]
  const reverting: Hex[] = [TOKEN, '0x', callData('Token', 'transfer', [sender.address, 8n])]
  yield net.produce([
    await signBaseTransaction(account, { phases: [[minting], [reverting]] }),
    await signBaseTransaction(account, { phases: [[minting]], nonceKey: 5, payer: new Wallet('payer') }),
    await signBaseTransaction(account, { phases: [], nonce: 1, delegateTo: TOKEN }),
    await sender.sign({ to: TOKEN, data: mint(sender.address, 1n) }),
  ])

  // A reorg drops a deployment and a delegation. Its block deploys other code at the same address.
  const { head: ancestor } = net
  const { nonce } = sender
  yield net.produce([(await sender.deploy('Bomb')).raw])
  yield net.produce([await delegate(TOKEN)])
  sender.nonce = nonce
  yield net.produce([(await sender.deploy('Burner')).raw], ancestor)
  yield net.produce([await sender.sign({ to: TOKEN, data: mint(authority.address, 2n) })])
}

interface BaseTransaction {
  /** Calls as recipient, value and data. The calls of a phase revert together, and end the transaction. */
  readonly phases: readonly (readonly (readonly Hex[])[])[]
  /** 0 is the account's nonce. Any other key has a sequence of its own. */
  readonly nonceKey?: number
  readonly nonce?: number
  readonly delegateTo?: Hex
  readonly payer?: Wallet
}

/** Signs a transaction of type 0x79 (EIP-8430), which is valid at any time. */
async function signBaseTransaction(sender: Wallet, transaction: BaseTransaction): Promise<Hex> {
  const { phases, nonceKey = 0, nonce = 0, delegateTo, payer } = transaction
  const fieldsWith = (named: Hex) => [
    rlpNumber(DEVNET_CHAIN_ID),
    named,
    ...[nonceKey, nonce, 0, 0, 1_000_000, 100_000_000_000, 500_000].map(rlpNumber),
    delegateTo ? [['0x01' as const, delegateTo]] : [],
    phases,
    '0xabcd' as const,
    // The byte 0 lets anyone pay.
    payer ? ('0x00' as const) : ('0x' as const),
  ]
  const sign = ({ account }: Wallet, domain: Hex, named: Hex) =>
    account.sign({ hash: keccak256(concat([domain, toRlp(fieldsWith(named))])) })

  const senderAuth = await sign(sender, '0x7900', '0x')
  const payerAuth = payer ? await sign(payer, '0x7901', sender.address) : '0x'
  return concat(['0x79', toRlp([...fieldsWith('0x'), senderAuth, payerAuth])])
}
