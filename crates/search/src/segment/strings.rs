//! Many byte strings in one allocation.

#[derive(Clone, Debug, Default)]
pub(crate) struct Strings {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Strings {
    pub(crate) fn push(&mut self, string: &[u8]) {
        self.push_parts(&[string]);
    }

    /// Adds one string that consists of these.
    pub(crate) fn push_parts(&mut self, parts: &[&[u8]]) {
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.ends.push(u32::try_from(self.bytes.len()).expect("a segment is far smaller than 4 GB"));
    }

    #[inline]
    pub(crate) fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    #[inline]
    pub(crate) fn get(&self, at: u32) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before as usize]);
        &self.bytes[start as usize..self.ends[at as usize] as usize]
    }

    /// Like [`slice::partition_point`], among those from `start` on.
    pub(crate) fn partition_point(&self, mut start: u32, is_before: impl Fn(&[u8]) -> bool) -> u32 {
        let mut end = self.len();
        while start < end {
            let middle = start.midpoint(end);
            if is_before(self.get(middle)) {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        start
    }

    /// The place of a string, if they are sorted.
    pub(crate) fn find(&self, string: &[u8]) -> Option<u32> {
        Some(self.partition_point(0, |it| it < string))
            .filter(|at| *at < self.len() && self.get(*at) == string)
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<u32>()
    }
}
