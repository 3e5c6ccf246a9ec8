//! `cmsgpack.pack`.

use crate::bridge::native::{Call, Fault, Seen};
use crate::limits::PACK_DEPTH_MAX;
use crate::number;

/// Highest index of an array.
const INDEX_MAX: f64 = i32::MAX as f64;

type Outcome<T> = Result<T, Fault>;

pub(super) fn pack(call: &mut Call<'_>) -> Outcome<()> {
    if call.arguments() == 0 {
        return Err(Fault::Argument(0, "MessagePack pack needs input.".to_owned()));
    }
    let mut packer = Packer { call };
    for position in 1..=packer.call.arguments() {
        let value = packer.call.see(position);
        packer.value(value, 0)?;
    }
    packer.call.give_written(0);
    Ok(())
}

struct Packer<'p, 'a> {
    call: &'p mut Call<'a>,
}

impl Packer<'_, '_> {
    fn value(&mut self, value: Seen<'_>, depth: usize) -> Outcome<()> {
        self.call.check_memory()?;
        match value {
            Seen::Text(text) => self.string(text),
            Seen::Boolean(value) => self.call.out().push(if value { 0xc3 } else { 0xc2 }),
            Seen::Number(value) => self.number(value),
            Seen::Table if depth < PACK_DEPTH_MAX => return self.table(depth),
            _ => self.call.out().push(0xc0),
        }
        Ok(())
    }

    fn table(&mut self, depth: usize) -> Outcome<()> {
        self.call.enter()?;
        let (is_array, length) = self.shape();
        if is_array {
            self.header(0x90, 0xdc, 0xdd, length);
            for index in 1..=length {
                let value = self.call.item(index as i32);
                self.value(value, depth + 1)?;
            }
        } else {
            self.header(0x80, 0xde, 0xdf, length);
            while self.call.next().is_some() {
                let key = self.call.key();
                self.value(key, depth + 1)?;
                let value = self.call.value();
                self.value(value, depth + 1)?;
            }
        }
        self.call.leave();
        Ok(())
    }

    /// Whether a table's keys are exactly 1 to their count, and that count. An empty table is an array.
    fn shape(&mut self) -> (bool, usize) {
        let mut count = 0usize;
        let mut highest = 0f64;
        let mut is_array = true;
        while let Some((key, _)) = self.call.next() {
            count += 1;
            match key {
                Seen::Number(index) if index >= 1.0 && index.trunc() == index && index <= INDEX_MAX => {
                    highest = highest.max(index);
                }
                _ => is_array = false,
            }
        }
        (is_array && highest == count as f64, count)
    }

    /// The head of an array or map: inside the byte, in two bytes, or in four.
    fn header(&mut self, fixed: u8, short: u8, long: u8, length: usize) {
        match (u8::try_from(length), u16::try_from(length)) {
            (Ok(length @ 0..=15), _) => self.call.out().push(fixed | length),
            (_, Ok(length)) => self.tagged(short, &length.to_be_bytes()),
            // A table of more than 2^32 elements does not fit the memory of an interpreter.
            _ => self.tagged(long, &(length as u32).to_be_bytes()),
        }
    }

    fn string(&mut self, text: &[u8]) {
        match (u8::try_from(text.len()), u16::try_from(text.len())) {
            (Ok(length @ 0..=31), _) => self.call.out().push(0xa0 | length),
            (Ok(length), _) => self.tagged(0xd9, &[length]),
            (_, Ok(length)) => self.tagged(0xda, &length.to_be_bytes()),
            _ => self.tagged(0xdb, &(text.len() as u32).to_be_bytes()),
        }
        self.call.out().extend_from_slice(text);
    }

    fn number(&mut self, value: f64) {
        let whole = number::truncate(value);
        if !value.is_infinite() && whole as f64 == value {
            return self.integer(whole);
        }
        let short = value as f32;
        if f64::from(short) == value {
            self.tagged(0xca, &short.to_be_bytes());
        } else {
            self.tagged(0xcb, &value.to_be_bytes());
        }
    }

    /// The shortest form that holds the number.
    fn integer(&mut self, value: i64) {
        match value {
            0..=0x7f => self.call.out().push(value as u8),
            0x80..=0xff => self.tagged(0xcc, &[value as u8]),
            0x100..=0xffff => self.tagged(0xcd, &(value as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => self.tagged(0xce, &(value as u32).to_be_bytes()),
            0x1_0000_0000.. => self.tagged(0xcf, &value.to_be_bytes()),
            -32..=-1 => self.call.out().push(value as u8),
            -128..=-33 => self.tagged(0xd0, &[value as u8]),
            -0x8000..=-129 => self.tagged(0xd1, &(value as i16).to_be_bytes()),
            -0x8000_0000..=-0x8001 => self.tagged(0xd2, &(value as i32).to_be_bytes()),
            _ => self.tagged(0xd3, &value.to_be_bytes()),
        }
    }

    fn tagged(&mut self, tag: u8, bytes: &[u8]) {
        self.call.out().push(tag);
        self.call.out().extend_from_slice(bytes);
    }
}
