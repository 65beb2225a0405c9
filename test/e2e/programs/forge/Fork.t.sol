// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {vm} from "./Vm.sol";

interface Token {
  function balanceOf(address holder) external view returns (uint256);
  function totalSupply() external view returns (uint256);
  function transfer(address to, uint256 amount) external returns (bool);
}

contract ForkTest {
  Token token = Token(vm.envAddress("TOKEN"));
  address holder = vm.envAddress("HOLDER");
  event Seen(uint256 supply, uint256 tokens, uint256 balance, uint256 time, bytes32 parent);

  function testTransfer() external {
    uint256 amount = token.balanceOf(holder);
    require(amount > 0, "the holder has tokens");
    vm.prank(holder);
    token.transfer(address(this), amount);
    require(token.balanceOf(address(this)) == amount, "they have moved");
    report();
  }

  function testEarlierBlock() external {
    uint256 supply = token.totalSupply();
    vm.rollFork(block.number - 1);
    require(token.totalSupply() < supply, "each block mints");
    report();
  }

  function report() private {
    emit Seen(token.totalSupply(), token.balanceOf(holder), holder.balance, block.timestamp, blockhash(block.number - 1));
  }
}
