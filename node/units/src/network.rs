//! Networks such as `10.0.0.0/8`.

/// Removes the leading zeros from the numbers of an IPv4 network, as in `192.168.001.000/24`. Portolan reads them as
/// decimal numbers, and the parser of networks refuses them. Any other text stays unchanged.
#[must_use]
pub fn without_leading_zeros(text: &str) -> String {
    let Some((address, length)) = text.split_once('/') else { return text.to_owned() };

    let is_short_number = |part: &str| part.len() <= 3 && part.bytes().all(|byte| byte.is_ascii_digit());
    let numbers: Vec<String> = address
        .split('.')
        .map(|part| match part.parse::<u8>() {
            Ok(number) if is_short_number(part) => number.to_string(),
            _ => part.to_owned(),
        })
        .collect();

    format!("{}/{length}", numbers.join("."))
}

#[cfg(test)]
mod tests {
    use super::without_leading_zeros;

    #[test]
    fn only_the_numbers_of_an_ipv4_network_lose_their_zeros() {
        assert_eq!(without_leading_zeros("010.100.001.000/24"), "10.100.1.0/24");

        for text in ["10.0.0.0/8", "010.0.0.1", "+10.0.0.0/8", "0010.0.0.0/8", "2001:0db8::/32", "/", ""] {
            assert_eq!(without_leading_zeros(text), text);
        }
    }
}
