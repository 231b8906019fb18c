//! A bank, which can make one ordinary mistake.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, UNIX_EPOCH};

use oarlock_raft::{EntryId, Frozen, RestoreError, Room, Snapshot, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use oarlock_tester::{Rng, Tester};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mistake {
    #[default]
    None,
    ChargesInHashOrder,
    DatesReceiptsByTheClock,
    DatesReceiptsByItsAge,
    DrawsRandomReceipts,
    CountsReceiptsInAStatic,
    SavesNoReceiptCount,
    RestoresIntoOldAccounts,
    RestoresNoTotal,
    RefusesEmptySnapshots,
    FreezesSharedState,
    KeepsCacheAtRestore,
    ExpectsAccountToExist,
    MintsByTransferToSelf,
    IgnoresRequestIds,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    Deposit(u8, u64),
    Transfer(u8, u8, u64),
    /// Takes a fee of 1 from the first account that has money.
    Charge,
    Close(u8),
}

impl Wire for Order {}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Books {
    accounts: BTreeMap<u8, u64>,
    receipts: u64,
    requests: BTreeSet<u32>,
}

impl Wire for Books {}

#[derive(Debug, Default)]
pub(crate) struct Bank {
    books: Arc<Mutex<Books>>,
    total: u64,
    opened_at: Option<Instant>,
    cached_maximum: Cell<Option<u64>>,
    mistake: Mistake,
}

pub(crate) fn tester(mistake: Mistake) -> Tester<Bank> {
    Tester::new(
        move || Bank {
            mistake,
            opened_at: (mistake == Mistake::DatesReceiptsByItsAge).then(Instant::now),
            ..Bank::default()
        },
        |random| (random.u32(..), order(random)),
    )
    .query(|bank| bank.books.lock().accounts.clone())
    .query(Bank::maximum)
    .invariant(|bank| match bank.books.lock().accounts.values().sum::<u64>() {
        sum if sum == bank.total => Ok(()),
        sum => Err(format!("the accounts have {sum} of {}", bank.total)),
    })
}

fn order(random: &mut Rng) -> Order {
    match random.u8(..8) {
        0..3 => Order::Deposit(random.u8(..4), random.u64(1..100)),
        3..6 => Order::Transfer(random.u8(..4), random.u8(..4), random.u64(1..50)),
        6 => Order::Charge,
        _ => Order::Close(random.u8(..4)),
    }
}

impl Bank {
    fn maximum(&self) -> Option<u64> {
        let search = || self.books.lock().accounts.values().copied().max();
        self.cached_maximum.set(self.cached_maximum.get().or_else(search));
        self.cached_maximum.get()
    }

    fn carry_out(&mut self, order: Order) -> Option<()> {
        let accounts = &mut self.books.lock().accounts;
        match order {
            Order::Deposit(account, amount) => {
                *accounts.entry(account).or_default() += amount;
                self.total += amount;
            }
            Order::Transfer(from, to, _)
                if from == to && self.mistake != Mistake::MintsByTransferToSelf => {}
            Order::Transfer(from, to, amount) => {
                let balances = [
                    (from, accounts.get(&from)?.checked_sub(amount)?),
                    (to, accounts.get(&to)? + amount),
                ];
                accounts.extend(balances);
            }
            Order::Charge => {
                let mut solvent = accounts.keys().copied().filter(|it| accounts[it] > 0);
                let first = match self.mistake {
                    Mistake::ChargesInHashOrder => {
                        solvent.collect::<HashSet<_>>().into_iter().next()?
                    }
                    _ => solvent.next()?,
                };
                *accounts.get_mut(&first)? -= 1;
                self.total -= 1;
            }
            Order::Close(account) if self.mistake == Mistake::ExpectsAccountToExist => {
                self.total -= accounts.remove(&account).expect("the account exists");
            }
            Order::Close(account) => self.total -= accounts.remove(&account)?,
        }
        Some(())
    }
}

impl StateMachine for Bank {
    /// The request's id, and its order.
    type Command = (u32, Order);
    /// The number of the receipt.
    type Output = Option<u64>;

    fn apply(&mut self, _: EntryId, (request, order): Self::Command) -> Option<u64> {
        static RECEIPTS: AtomicU64 = AtomicU64::new(0);

        if self.mistake != Mistake::IgnoresRequestIds && !self.books.lock().requests.insert(request)
        {
            return None;
        }
        self.carry_out(order)?;
        self.cached_maximum.set(None);

        let receipts = &mut self.books.lock().receipts;
        *receipts += 1;
        Some(match self.mistake {
            Mistake::DatesReceiptsByTheClock => UNIX_EPOCH.elapsed().unwrap().as_secs(),
            Mistake::DatesReceiptsByItsAge => self.opened_at?.elapsed().as_secs(),
            Mistake::DrawsRandomReceipts => fastrand::u64(..),
            Mistake::CountsReceiptsInAStatic => RECEIPTS.fetch_add(1, Ordering::Relaxed),
            _ => *receipts,
        })
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut books = self.books.lock().clone();
        if self.mistake == Mistake::SavesNoReceiptCount {
            books.receipts = 0;
        }
        codec::encode(&books).unwrap()
    }

    fn freeze(&mut self, _: Option<&Snapshot>, _: Room) -> Option<Box<dyn Frozen>> {
        match self.mistake {
            Mistake::None => Some(Box::new(self.snapshot())),
            Mistake::FreezesSharedState => Some(Box::new(Shared(Arc::clone(&self.books)))),
            _ => None,
        }
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut books: Books = codec::decode(snapshot)?;
        if self.mistake == Mistake::RefusesEmptySnapshots && books.accounts.is_empty() {
            return Err(RestoreError("no accounts".to_owned()));
        }
        if self.mistake == Mistake::RestoresIntoOldAccounts {
            books.accounts =
                self.books.lock().accounts.clone().into_iter().chain(books.accounts).collect();
        }
        if self.mistake != Mistake::RestoresNoTotal {
            self.total = books.accounts.values().sum();
        }
        if self.mistake != Mistake::KeepsCacheAtRestore {
            self.cached_maximum.set(None);
        }
        *self.books.lock() = books;
        Ok(())
    }
}

struct Shared(Arc<Mutex<Books>>);

impl Frozen for Shared {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&codec::encode(&*self.0.lock()).unwrap())
    }
}
